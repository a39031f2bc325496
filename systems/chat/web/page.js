// Shows the phone of the user who has signed in. In the demo, an operator also gets Bob's phone.

const { name, role } = await signedIn;
const post = (path, body) => fetchJson(path, { method: "POST", body: JSON.stringify(body) });
const bob = role === "operator" && name !== "bob" && (await post("/demo/bob").catch(() => null));
if (bob) {
  const { id } = await post("/conversations", { members: ["bob"] });
  showPhone(name, undefined, id);
  showPhone("bob", bob.token, id);
  Object.assign($("cut"), { hidden: false, onclick: () => fetch("/demo/cut", { method: "POST" }) });
} else {
  showPhone(name);
}
