// The page's views, the form for new posts, and the code that starts the page. The URL's fragment
// selects the view, as in `#top` or `#post=7`.
//
// Defines `me`, `role`, `VIEWS`, `viewGuard`, `navigate`, `currentView`, `showView`, and
// `loadProfile`, and dispatches a `posted` event for each new post. Uses the functions of `feed.js`
// and `shared.js`, and `signedIn` from `sign_in.html`.

const PAGE_SIZE = 20;
// The server ends a page early once it has reached this size.
const MAX_PAGE_BYTES = 2 ** 20;
const MAX_FILES_PER_POST = 4;
const UNREAD_POLL_INTERVAL_MS = 15_000;

const POST_LIST = { render: renderPost, emptyText: "No posts yet." };
const USER_LIST = { render: renderUser, emptyText: "Nobody yet." };

// A view gets its items from an API `path`, or from its own `load` function. Both receive the
// fragment's value, such as the 7 of `#post=7`.
const VIEWS = {
  "": { ...POST_LIST, path: () => "timelines/home", canPost: true },
  top: { ...POST_LIST, path: () => "timelines/list/1", canPost: true },
  all: { ...POST_LIST, path: () => "timelines/public", canPost: true },
  tag: { ...POST_LIST, path: (tag) => `timelines/tag/${tag}`, title: (tag) => `#${tag}` },
  post: { ...POST_LIST, load: loadThread, title: () => "Thread", canPost: true },
  user: { ...POST_LIST, path: (id) => `accounts/${id}/statuses`, hasProfile: true },
  followers: { ...USER_LIST, path: (id) => `accounts/${id}/followers`, hasProfile: true },
  following: { ...USER_LIST, path: (id) => `accounts/${id}/following`, hasProfile: true },
  search: {
    ...USER_LIST,
    path: (query) => `accounts/search?q=${query}`,
    emptyText: "No name begins like this.",
  },
  notifications: {
    render: renderNotification,
    path: () => "notifications",
    emptyText: "No notifications yet.",
  },
};

// Returns the name and the value in the URL's fragment. An unknown name selects the home timeline.
function currentView() {
  const [firstParameter] = new URLSearchParams(location.hash.slice(1));
  const [name, value] = firstParameter ?? [];
  return Object.hasOwn(VIEWS, name) ? { name, value } : { name: "", value: "" };
}

function navigate(fragment, { replace } = {}) {
  if (location.hash.slice(1) !== fragment) {
    if (replace) history.replaceState(null, "", `#${fragment}`);
    else history.pushState(null, "", `#${fragment}`);
  }
  return showView();
}

// Loading

// Returns a page of a view's items, and the profile above them if the view has one.
async function loadView(view, value, nextPageUrl) {
  const start = performance.now();
  const argument = encodeURIComponent(value);
  const [page, profile] = await Promise.all([
    view.load ? view.load(argument) : loadPage(nextPageUrl ?? view.path(argument)),
    view.hasProfile ? loadProfile(argument) : null,
  ]);
  return { ...page, profile, elapsedMs: performance.now() - start };
}

async function loadPage(path) {
  const url = new URL(path, `${location.origin}/api/v1/`);
  url.searchParams.set("limit", PAGE_SIZE);

  const response = await request("GET", url.pathname + url.search);
  const body = await response.blob().catch(throwNoAnswer);
  const items = JSON.parse(await body.text());

  const isFull = items.length === PAGE_SIZE || body.size >= MAX_PAGE_BYTES;
  const nextLink = response.headers.get("link")?.match(/<([^>]+)>; rel="next"/)?.[1];
  return {
    items,
    nextUrl: isFull ? nextLink : null,
    isUnranked: response.headers.get("feed-order") === "plain",
  };
}

async function loadThread(id) {
  const [post, { ancestors, descendants }] = await Promise.all([
    callApi("GET", `statuses/${id}`),
    callApi("GET", `statuses/${id}/context`),
  ]);

  // The answer to a deleted reply would otherwise read as an answer to the post above it.
  const items = [...ancestors, post, ...descendants];
  const ids = new Set(items.map((item) => item.id));
  for (const item of items) {
    item.isParentMissing = Boolean(item.in_reply_to_id) && !ids.has(item.in_reply_to_id);
  }
  return { items };
}

async function loadProfile(id) {
  const [user, [relationship]] = await Promise.all([
    callApi("GET", `accounts/${id}`),
    callApi("GET", `accounts/relationships?id=${id}`),
  ]);
  return { user, relationship };
}

// Showing

const viewGuard = new ViewGuard();

// Loads and shows the current view. With `nextPageUrl`, this appends that page to the list instead.
async function showView(nextPageUrl) {
  const { name, value } = currentView();
  const view = VIEWS[name];
  const isCurrentView = viewGuard.enter();
  openDraft();

  // The button still leads to the next page of the previous view.
  if (!nextPageUrl) $("more").hidden = true;

  const showPage = (page) => {
    showViewControls(name, value, page);
    showViewCaption(view, value, page);
    showViewItems(view, page, { append: Boolean(nextPageUrl) });
  };
  // Show an error in place of the list. If the old list stayed, it would pass for the new view.
  const showFailure = nextPageUrl ? showError : (error) => showPage({ items: [], error });

  const load = () => loadView(view, value, nextPageUrl);
  const page = await keepTrying(load, showFailure, isCurrentView).catch(showFailure);
  if (!page) return;
  showPage(page);

  const [newestItem] = page.items;
  if (name === "notifications" && !nextPageUrl && newestItem) markAsRead(newestItem.id);
}

// Updates the tabs, the search box, the form for new posts, and the profile.
function showViewControls(viewName, value, { error, profile }) {
  markPressed($("tabs"), viewName);

  const isTypingQuery = document.activeElement === $("query");
  if (!isTypingQuery) $("query").value = viewName === "search" ? value : "";

  $("compose").hidden = !VIEWS[viewName].canPost || Boolean(error);
  $("text").placeholder = viewName === "post" ? "Write a reply" : "What is new?";

  $("profile").hidden = !profile;
  if (profile) showProfile(profile.user, profile.relationship);
}

function showViewCaption(view, value, { items, isUnranked, error, elapsedMs = 0 }) {
  const hasCaption = view.canPost || view.title;
  $("caption").hidden = Boolean(error) || !hasCaption;
  $("title").textContent = view.title?.(value) ?? "";

  const timing = `${formatCount(items.length, "post")} in ${Math.round(elapsedMs)} ms`;
  $("timing").textContent = isUnranked ? `No ranking, so newest first · ${timing}` : timing;
}

function showViewItems(view, { items, nextUrl, error }, { append }) {
  $("posts").dataset.empty = error?.message ?? view.emptyText;

  const articles = items.map(view.render);
  if (append) $("posts").append(...articles);
  else $("posts").replaceChildren(...articles);

  $("more").hidden = !nextUrl;
  $("more").onclick = () => showView(nextUrl);
}

// Notifications

// The id of the newest notification that the user has seen is stored only in this browser.
const lastReadKey = () => `last-notification-${me.id}`;

function markAsRead(notificationId) {
  localStorage.setItem(lastReadKey(), notificationId);
  $("unread").hidden = true;
}

async function refreshUnreadCount() {
  const lastReadId = localStorage.getItem(lastReadKey());
  const path = `notifications?limit=10&since_id=${lastReadId ?? 0}`;
  const unread = await callApi("GET", path);

  // Drop the result if the user has read the notifications in the meantime.
  if (lastReadId !== localStorage.getItem(lastReadKey())) return;

  $("unread").textContent = unread.length > 9 ? "9+" : unread.length;
  $("unread").hidden = unread.length === 0;
}

// The count is not worth an error message, so it fails silently.
async function followUnreadCount() {
  const ignore = () => {};
  while (true) {
    await keepTrying(refreshUnreadCount, ignore).catch(ignore);
    await pause(UNREAD_POLL_INTERVAL_MS);
    // A hidden tab gets no animation frames, so waiting for one pauses the polling there.
    await new Promise((resolve) => requestAnimationFrame(resolve));
  }
}

// Searching

function search() {
  // Keep one history entry for the whole search, instead of adding one for each letter.
  const isSearching = ["search", "tag"].includes(currentView().name);
  return navigate(fragmentForQuery($("query").value.trim()), { replace: isSearching });
}

function fragmentForQuery(query) {
  if (!query) return "";
  if (query.startsWith("#") && query.length > 1) return `tag=${encodeURIComponent(query.slice(1))}`;
  return `search=${encodeURIComponent(query)}`;
}

// Posting

// The files that are attached to each draft, by the draft's context.
const draftFiles = new Map();
// The last `request` that tried to post each draft, with its idempotency `key`. If the response
// gets lost and the user posts the same draft again, even after a reload, the server recognizes the
// key and does not create a second post.
const attempts = new Map();
// The author, the media id, and the path of each uploaded file. A second attempt to post reuses the
// id, because uploading the file again would count against the quota.
const uploads = new WeakMap();
// The files whose content was lost in a reload.
const standIns = new WeakSet();
// The row in the form for each attached file.
const attachmentRows = new WeakMap();

/** @param {string} context */
const filesOf = (context) => draftFiles.get(context) ?? [];

// Each thread has its own draft for a reply. All other views share the draft of a new post.
function draftContext() {
  const { name, value } = currentView();
  return name === "post" ? `reply ${value}` : "new";
}

// The author is empty unless an operator has chosen to post as the demo's celebrity.
const chosenAuthor = () => $("authors").querySelector("[aria-pressed=true]").value;

// Returns what a draft needs besides its text to survive a reload. A page cannot keep the files
// themselves, only their names and the ids of those that it has uploaded.
function describeDrafts() {
  const describeFile = (file) => ({ name: file.name, type: file.type, upload: uploads.get(file) });
  return {
    author: chosenAuthor(),
    attempts: [...attempts],
    files: [...draftFiles].map(([context, files]) => [context, files.map(describeFile)]),
  };
}

// An empty file stands in for each attachment of a restored draft.
function restoreDrafts(saved) {
  markPressed($("authors"), saved.author);
  for (const [context, attempt] of saved.attempts) attempts.set(context, attempt);

  const restoreFile = ({ name, type, upload }) => {
    const file = new File([], name, { type });
    standIns.add(file);
    uploads.set(file, upload);
    return file;
  };
  for (const [context, files] of saved.files) draftFiles.set(context, files.map(restoreFile));
}

// Takes the files that the page can no longer upload out of a draft, and returns an error that
// names them, or `null` if there are none.
function dropLostFiles(context) {
  const isLost = (file) => standIns.has(file) && uploads.get(file)?.author !== chosenAuthor();
  const lostFiles = filesOf(context).filter(isLost);
  const names = lostFiles.map(({ name }) => `“${name}”`);
  if (names.length === 0) return null;

  detachFiles(context, lostFiles);
  return new Error(`Attach ${names.join(", ")} again, because the page was reloaded.`);
}

// Puts the text and the files of the current view's draft into the form.
function openDraft() {
  drafts.open(draftContext());
  replaceRows($("attachments"), filesOf(draftContext()).map(attachmentRowOf));
}

/**
 * Returns the row that shows an attached file, and lets the user remove it.
 * @param {File} file
 */
function attachmentRowOf(file) {
  if (attachmentRows.has(file)) return attachmentRows.get(file);

  // After a reload, only the server still has the content.
  const uploadedPath = standIns.has(file) ? uploads.get(file)?.path : null;
  const src = uploadedPath ?? URL.createObjectURL(file);
  const preview = element(file.type.startsWith("video/") ? "video" : "img", { src, alt: "" });
  keepLoading(preview);

  const removeButton = element("button", {
    type: "button",
    textContent: "Remove",
    ariaLabel: `Remove ${file.name}`,
    onclick: () => {
      detachFiles(draftContext(), [file]);
      openDraft();
      $("attach").focus();
    },
  });

  const name = element("bdi", {}, file.name);
  attachmentRows.set(file, element("div", { role: "listitem" }, preview, name, removeButton));
  return attachmentRows.get(file);
}

/**
 * @param {string} context
 * @param {File[]} files
 */
function detachFiles(context, files) {
  const remainingFiles = filesOf(context).filter((file) => !files.includes(file));
  draftFiles.set(context, remainingFiles);
  for (const file of files) URL.revokeObjectURL(attachmentRows.get(file)?.firstChild.src ?? "");
}

function idempotencyKeyFor(context, author, body) {
  const request = JSON.stringify([author, body]);
  if (attempts.get(context)?.request !== request) {
    attempts.set(context, { request, key: crypto.getRandomValues(new Uint32Array(4)).join("-") });
  }
  return attempts.get(context).key;
}

// Uploads a file unless this author has already done so.
async function uploadMediaOnce(file, author, headers) {
  if (uploads.get(file)?.author === author) return;

  const form = new FormData();
  form.append("file", file);
  const { id, url } = await callApi("POST", "media", form, headers).catch((error) => {
    throw new Error(`“${file.name}” was not uploaded. ${error.message}`);
  });
  uploads.set(file, { author, id, path: new URL(url).pathname });
}

async function publishDraft() {
  const context = draftContext();
  const lostFilesError = dropLostFiles(context);
  if (lostFilesError) {
    openDraft();
    throw lostFilesError;
  }

  const files = filesOf(context);
  if (files.length > MAX_FILES_PER_POST) {
    throw new Error(`A post can have at most ${MAX_FILES_PER_POST} files.`);
  }

  const author = chosenAuthor();
  const headers = author ? { "act-for": author } : {};

  const isCurrentView = viewGuard.watch();
  const { name, value } = currentView();
  const isReply = name === "post";
  const body = { status: $("text").value, media_ids: [], in_reply_to_id: isReply ? value : null };

  // The user can still remove a file while the files are being uploaded.
  const isAttached = (file) => filesOf(context).includes(file);
  for (const file of files) {
    if (isAttached(file)) await uploadMediaOnce(file, author, headers);
  }
  body.media_ids = files.filter(isAttached).map((file) => uploads.get(file).id);

  headers["idempotency-key"] = idempotencyKeyFor(context, author, body);
  const post = await callApi("POST", "statuses", body, headers).catch((error) => {
    // The key leads to a post that has since been deleted, so the next attempt needs a new one.
    if (error.status === 404) attempts.delete(context);
    throw error;
  });

  // The user may have begun the next post in the meantime, so remove only what was sent.
  drafts.set(context, withoutSentText(drafts.get(context), body.status));
  detachFiles(context, files);
  attempts.delete(context);
  dispatchEvent(new CustomEvent("posted", { detail: post }));

  // Lead the user to the new post, unless they have opened another view in the meantime.
  if (isCurrentView()) await navigate(isReply ? `post=${value}` : "");
  else await showView();
}

$("files").onchange = () => {
  draftFiles.set(draftContext(), [...filesOf(draftContext()), ...$("files").files]);
  // Empty the input, or choosing the same file again would cause no event.
  $("files").value = "";
  openDraft();
};
$("attach").onclick = () => $("files").click();
$("compose").onsubmit = ignoringRepeats(publishDraft);

// Starting the page

const { role } = await signedIn;
const me = await loadJson("/api/v1/accounts/verify_credentials");

const drafts = new Drafts($("text"), me.id);
const savedDrafts = keepAcrossReloads(`draft details ${me.id}`, describeDrafts);
if (savedDrafts) restoreDrafts(savedDrafts);

// The files of the other drafts are reported when the user tries to post them.
const lostFilesError = dropLostFiles(draftContext());
if (lostFilesError) showError(lostFilesError);

const profileButton = element("button", {
  id: "own-profile",
  textContent: "Profile",
  onclick: () => navigate(`user=${me.id}`),
});
$("sign-out").before(profileButton);

onButtonChosen($("tabs"), navigate);
$("query").oninput = search;
$("search").onsubmit = (event) => {
  event.preventDefault();
  search();
};
addEventListener("hashchange", async () => {
  await showView();
  scrollTo(0, 0);
});
showView();
followUnreadCount();
