// A small Mastodon client. The fragment of the URL names the view, such as `#top` or `#post=7`.
const number = value => value.toLocaleString("en", { maximumFractionDigits: 1 });
const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
const press = (group, value) => [...group.children].forEach(button => button.ariaPressed = button.value === value);
const choose = (group, action) => [...group.children].forEach(button => button.onclick = () => action(button.value));
const view = () => location.hash.match(/^#(post|person)=(\d+)$/)?.slice(1) ?? [location.hash.slice(1)];

addEventListener("unhandledrejection", event => {
  event.preventDefault();
  Object.assign($("error"), { textContent: event.reason.message, hidden: false });
});
addEventListener("click", () => $("error").hidden = true);

async function request(method, path, body, headers) {
  const response = await fetch(path, { method, headers, body: body instanceof FormData ? body : JSON.stringify(body) });
  if (response.ok) return response;
  const { error, detail } = await response.json();
  throw new Error(error ?? detail);
}
const api = async (method, path, ...rest) => (await request(method, `/api/v1/${path}`, ...rest)).json();

function age(time) {
  const minutes = Math.floor((Date.now() - new Date(time)) / 60_000);
  if (minutes < 60) return minutes < 1 ? "now" : `${minutes} min`;
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
}

function draw(entry) {
  const post = entry.reblog ?? entry, { acct, id } = post.account;
  const article = copyOf("post");
  const set = (selector, properties) => Object.assign(article.querySelector(selector), properties);
  const note = entry.reblog ? ` · boosted by ${entry.account.acct}` : post.in_reply_to_id ? " · reply" : "";
  set(".avatar", { textContent: acct[0].toUpperCase() }).classList.add(["deny", "pass", "slow", "drain"][id.slice(-2) % 4]);
  set(".name", { textContent: acct, href: `#person=${id}` });
  set(".when", { textContent: age(post.created_at) + note });
  set(".tag", { textContent: entry.pulled ? "pulled" : "pushed" }).classList.add(entry.pulled ? "drain" : "pass");
  set("details", { open: !post.sensitive });
  set("summary", { textContent: post.spoiler_text || "Sensitive content", hidden: !post.sensitive });
  // The server has escaped the text, as it must for all clients.
  set(".text", { innerHTML: post.content });
  set(".media").append(...post.media_attachments.map(({ type, url, description }) =>
    element(type === "video" ? "video" : "img", { src: new URL(url).pathname, alt: description, controls: true })));

  const toggle = (label, total, isOn, action) => ({
    textContent: `${label} ${total || ""}`,
    ariaPressed: isOn,
    async onclick() {
      const answer = await api("POST", `statuses/${post.id}/${isOn ? "un" : ""}${action}`);
      const changed = answer.reblog ?? answer, next = draw(entry.reblog ? { ...entry, reblog: changed } : changed);
      article.replaceWith(next);
      next.querySelector(`.${this.className}`).focus();
    },
  });
  set(".like", toggle("Like", post.favourites_count, post.favourited, "favourite"));
  set(".boost", toggle("Boost", post.reblogs_count, post.reblogged, "reblog"));
  set(".reply", { textContent: `Reply ${post.replies_count || ""}` }).onclick = () => {
    location.hash = `post=${post.id}`;
    $("text").focus();
  };
  set(".delete", { hidden: id !== me.id }).onclick = () => api("DELETE", `statuses/${post.id}`).then(() => article.remove());
  return article;
}

async function loadThread(id) {
  const [post, around] = await Promise.all([api("GET", `statuses/${id}`), api("GET", `statuses/${id}/context`)]);
  return { posts: [...around.ancestors, post, ...around.descendants] };
}

async function loadPage(path) {
  const response = await request("GET", path), posts = await response.json();
  const hasMore = posts.length === 20 && response.headers.has("link");
  const next = hasMore && `${path.split("?")[0]}?max_id=${posts.at(-1).id}`;
  return { posts, next, isPlain: response.headers.get("feed-order") === "plain" };
}

function offerToFollow({ id, following }) {
  Object.assign($("follow"), { hidden: id === me.id, textContent: following ? "Unfollow" : "Follow" });
  $("follow").onclick = () => api("POST", `accounts/${id}/${following ? "un" : ""}follow`).then(offerToFollow);
}

let newestRequest = 0;
async function show(olderPage) {
  const [name, id] = view(), start = performance.now(), own = ++newestRequest;
  const path = { top: "timelines/list/1", all: "timelines/public", person: `accounts/${id}/statuses` }[name] ?? "timelines/home";
  press($("tabs"), name);
  $("text").placeholder = name === "post" ? "Write a reply" : "What is new?";
  const { posts, next, isPlain } = await (name === "post" ? loadThread(id) : loadPage(olderPage ?? `/api/v1/${path}`));
  if (own !== newestRequest) return;
  const time = Math.round(performance.now() - start);
  $("timing").textContent = `${isPlain ? "No ranking, so newest first · " : ""}${count(posts.length, "post")} in ${time} ms`;
  $("posts")[olderPage ? "append" : "replaceChildren"](...posts.map(draw));
  Object.assign($("more"), { hidden: !next, onclick: () => show(next) });
  $("follow").hidden = true;
  if (name === "person") offerToFollow((await api("GET", `accounts/relationships?id=${id}`))[0]);
}

function go(name) {
  if (location.hash.slice(1) === name) show();
  else location.hash = name;
}

// A draft keeps its key, so a second click after a lost answer does not post it twice.
let draftKey;
$("compose").oninput = () => {
  draftKey = crypto.getRandomValues(new Uint32Array(4)).join("-");
  $("attach").textContent = $("files").files.length ? count($("files").files.length, "file") : "Attach";
};

async function publish() {
  const author = $("authors").querySelector("[aria-pressed=true]").value, [name, id] = view();
  const headers = { "idempotency-key": draftKey, ...author && { "act-for": author } };
  const draft = { status: $("text").value, media_ids: [], in_reply_to_id: name === "post" ? id : null };
  for (const file of $("files").files) {
    const form = new FormData();
    form.append("file", file);
    draft.media_ids.push((await api("POST", "media", form, headers)).id);
  }
  const post = await api("POST", "statuses", draft, headers);
  $("compose").reset();
  $("compose").oninput();
  dispatchEvent(new CustomEvent("posted", { detail: post }));
  go(name === "post" ? `post=${id}` : "");
}

$("attach").onclick = () => $("files").click();
$("compose").onsubmit = event => {
  event.preventDefault();
  $("send").disabled = true;
  publish().finally(() => $("send").disabled = false);
};
$("compose").oninput();

const { role } = await signedIn;
const me = await api("GET", "accounts/verify_credentials");
choose($("tabs"), go);
addEventListener("hashchange", () => show());
show();
