// The views of the page. The fragment of the URL names one, such as `#top` or `#post=7`.
const PAGE_SIZE = 20;

const posts = { draw: drawPost, empty: "No posts yet." };
const users = { draw: drawUser, empty: "Nobody yet." };
const VIEWS = {
  "": { ...posts, path: () => "timelines/home", canPost: true },
  top: { ...posts, path: () => "timelines/list/1", canPost: true },
  all: { ...posts, path: () => "timelines/public", canPost: true },
  tag: { ...posts, path: (tag) => `timelines/tag/${tag}`, title: (tag) => `#${tag}` },
  post: { ...posts, load: loadThread, title: () => "Thread", canPost: true },
  user: { ...posts, path: (id) => `accounts/${id}/statuses`, hasProfile: true },
  followers: { ...users, path: (id) => `accounts/${id}/followers`, hasProfile: true },
  following: { ...users, path: (id) => `accounts/${id}/following`, hasProfile: true },
  search: {
    ...users,
    path: (query) => `accounts/search?q=${query}`,
    empty: "No name begins like this.",
  },
  notifications: {
    draw: drawNotification,
    path: () => "notifications",
    empty: "No notifications yet.",
  },
};

function currentView() {
  const [[name, value] = []] = new URLSearchParams(location.hash.slice(1));
  return Object.hasOwn(VIEWS, name) ? { name, value } : { name: "", value: "" };
}

async function loadThread(id) {
  const [post, around] = await Promise.all([
    api("GET", `statuses/${id}`),
    api("GET", `statuses/${id}/context`),
  ]);
  return { items: [...around.ancestors, post, ...around.descendants] };
}

async function loadPage(path) {
  const url = new URL(path, `${location.origin}/api/v1/`);
  url.searchParams.set("limit", PAGE_SIZE);
  const response = await request("GET", url.pathname + url.search);
  const body = await response.blob();
  const items = JSON.parse(await body.text());

  // The server ends a page early after 1 MiB.
  const isFull = items.length === PAGE_SIZE || body.size >= 2 ** 20;
  const next = isFull && response.headers.get("link")?.match(/<([^>]+)>; rel="next"/)?.[1];
  return { items, next, isPlain: response.headers.get("feed-order") === "plain" };
}

const loadProfile = (id) =>
  Promise.all([
    api("GET", `accounts/${id}`),
    api("GET", `accounts/relationships?id=${id}`).then(([first]) => first),
  ]);

let newestRequest = 0;
async function show(nextPage) {
  const { name, value } = currentView();
  const view = VIEWS[name];
  const argument = encodeURIComponent(value);
  const own = ++newestRequest;
  const start = performance.now();
  openDraft();

  const loading = Promise.all([
    view.load?.(argument) ?? loadPage(nextPage ?? view.path(argument)),
    view.hasProfile && loadProfile(argument),
  ]);
  // The error of a new view replaces the old view, so that nobody mistakes one for the other.
  const [{ items, next, isPlain, error }, profile] = await (nextPage
    ? loading
    : loading.catch((error) => [{ items: [], error }]));
  if (own !== newestRequest) return;

  press($("tabs"), name);
  if (document.activeElement !== $("query")) $("query").value = name === "search" ? value : "";
  $("compose").hidden = !view.canPost || Boolean(error);
  $("text").placeholder = name === "post" ? "Write a reply" : "What is new?";
  $("profile").hidden = !profile;
  if (profile) drawProfile(...profile);

  const time = Math.round(performance.now() - start);
  $("caption").hidden = Boolean(error) || !(view.canPost || view.title);
  $("title").textContent = view.title?.(value) ?? "";
  $("timing").textContent =
    `${isPlain ? "No ranking, so newest first · " : ""}${count(items.length, "post")} in ${time} ms`;

  $("posts").dataset.empty = error?.message ?? view.empty;
  $("posts")[nextPage ? "append" : "replaceChildren"](...items.map(view.draw));
  Object.assign($("more"), { hidden: !next, onclick: () => show(next) });
  if (name === "notifications" && !nextPage && items.length) markAsRead(items[0].id);
}

function go(fragment, { replace } = {}) {
  if (location.hash.slice(1) !== fragment)
    history[replace ? "replaceState" : "pushState"](null, "", `#${fragment}`);
  return show();
}

// Only this browser knows which notifications it has shown.
const lastRead = () => `last-notification-${me.id}`;

function markAsRead(id) {
  localStorage.setItem(lastRead(), id);
  $("unread").hidden = true;
}

async function countUnread() {
  const since = localStorage.getItem(lastRead());
  const { length } = await api("GET", `notifications?limit=10&since_id=${since ?? 0}`).catch(
    () => [],
  );
  if (since !== localStorage.getItem(lastRead())) return;
  Object.assign($("unread"), { textContent: length > 9 ? "9+" : length, hidden: !length });
}

function search() {
  const query = $("query").value.trim();
  const fragment =
    query.startsWith("#") && query.length > 1
      ? `tag=${encodeURIComponent(query.slice(1))}`
      : query && `search=${encodeURIComponent(query)}`;
  // One entry in the history for the whole search, and not one for each letter.
  return go(fragment, { replace: ["search", "tag"].includes(currentView().name) });
}

// Each thread has a draft for a reply, and all other views share the draft of a new post.
const draftContext = () => (currentView().name === "post" ? `reply ${currentView().value}` : "new");
const draftFiles = new Map();
// A draft keeps its key until it changes, so a second click after a lost answer does not post it twice.
const draftKeys = new Map();

function openDraft() {
  const files = draftFiles.get(draftContext()) ?? [];
  drafts.open(draftContext());

  const selection = new DataTransfer();
  for (const file of files) selection.items.add(file);
  $("files").files = selection.files;
  $("attach").textContent = files.length ? count(files.length, "file") : "Attach";
}

$("compose").oninput = () => draftKeys.delete(draftContext());
$("files").onchange = () => {
  draftFiles.set(draftContext(), [...$("files").files]);
  openDraft();
};

// A second attempt does not upload a file again, which would count against the quota.
const uploads = new WeakMap();

async function publish() {
  const context = draftContext();
  const files = draftFiles.get(context) ?? [];
  if (files.length > 4) throw new Error("A post can have at most 4 files.");
  if (!draftKeys.has(context))
    draftKeys.set(context, crypto.getRandomValues(new Uint32Array(4)).join("-"));

  const author = $("authors").querySelector("[aria-pressed=true]").value;
  const { name, value: id } = currentView();
  const headers = {
    "idempotency-key": draftKeys.get(context),
    ...(author && { "act-for": author }),
  };
  const draft = {
    status: $("text").value,
    media_ids: [],
    in_reply_to_id: name === "post" ? id : null,
  };
  for (const file of files) {
    const form = new FormData();
    form.append("file", file);
    if (uploads.get(file)?.author !== author)
      uploads.set(file, { author, id: (await api("POST", "media", form, headers)).id });
    draft.media_ids.push(uploads.get(file).id);
  }
  const post = await api("POST", "statuses", draft, headers);

  drafts.set(context, "");
  draftFiles.delete(context);
  draftKeys.delete(context);
  dispatchEvent(new CustomEvent("posted", { detail: post }));
  await go(name === "post" ? `post=${id}` : "");
}

$("attach").onclick = () => $("files").click();
$("compose").onsubmit = (event) => {
  event.preventDefault();
  $("send").disabled = true;
  publish().finally(() => ($("send").disabled = false));
};

const { role } = await signedIn;
const me = await api("GET", "accounts/verify_credentials");
const drafts = new Drafts($("text"), me.id);
$("sign-out").before(
  element("button", {
    id: "own-profile",
    textContent: "Profile",
    onclick: () => go(`user=${me.id}`),
  }),
);

choose($("tabs"), go);
$("query").oninput = search;
$("search").onsubmit = (event) => {
  event.preventDefault();
  search();
};
addEventListener("hashchange", () => show().then(() => scrollTo(0, 0)));
show();

countUnread();
setInterval(() => document.hidden || countUnread(), 15_000);
