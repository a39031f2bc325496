// Starts the page by showing the phone of the user who has signed in. In the demo, an operator also
// gets Bob's phone, and a button that cuts all connections.
//
// Uses `Phone` from `phone.js`, `signedIn` from `sign_in.html`, and the helpers of `shared.js`.

// Sends a request that does no harm if it is repeated.
function postJson(path, body) {
  return keepTrying(() => fetchJson(path, { method: "POST", body: JSON.stringify(body) }));
}

// Returns an object with Bob's `token`, or `null` if this user does not get Bob's phone.
async function signInAsBob({ name, role }) {
  if (role !== "operator" || name === "bob") return null;

  // The request fails if the server is not running the demo.
  return postJson("/demo/bob").catch(() => null);
}

async function showDemo(name, bobToken) {
  // The request fails if one of the two has blocked the other. Both phones then show their lists.
  const { id } = await postJson("/conversations", { members: ["bob"] }).catch(() => ({}));
  new Phone(name).show(id);
  new Phone("bob", bobToken).show(id);

  $("cut").hidden = false;
  $("cut").onclick = () => fetchJson("/demo/cut", { method: "POST" }).catch(showPageError);
}

const account = await signedIn;
const bob = await signInAsBob(account);
if (bob) await showDemo(account.name, bob.token);
else new Phone(account.name).show();
