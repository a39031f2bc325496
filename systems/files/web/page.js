// Shows a folder and its history, keeps both up to date when other devices change something, and
// starts the page.
//
// Defines `loadFolder`, `refresh`, `refreshOnceReachable`, and `findShareAround`. Uses the globals
// of `client.js`, `elements.js`, `dialogs.js`, `uploads.js`, and `shared.js`, and `signedIn` from
// `sign_in.html`.

const HISTORY_PAGE_SIZE = 100;
const REFRESH_DELAY_MS = 200;
const RECONNECT_DELAY_MS = 1000;
// Long enough to read that the server cannot be reached.
const ERROR_READING_MS = 3000;
const PUBLISH_QUESTION =
  "This goes to a shared place, where anyone with the link can read it. That link has not " +
  "shown it before. Restore it anyway?";

// The folder on the screen: the result of `loadFolder`, the user's share links in `shares`, and the
// `versions` of the `subject`, which is the selected entry or else the folder.
let shown = { folder: "", entries: [], shares: [] };
// The `id` and the `path` of the entry whose history the user has selected, or `null`.
let selected = null;
// How many pages to load. The buttons "Show more" and "Show older" each add one.
let folderPages = 1;
let historyPages = 1;

let latestRefreshId = 0;
let shownRefreshId = 0;
let isAwaitingServer = false;
// The action that the notice reports, and may offer to undo.
let undoable = null;

// Loading

// Returns the folder that the URL's fragment names, as in `#/photos`.
function folderFromUrl() {
  if (!location.hash.startsWith("#/")) return "";

  const path = decodeIfPossible(location.hash.slice(1));
  return path.normalize().replace(/\/+/g, "/").replace(/\/$/, "");
}

// Someone who types the address of a folder such as `50%` does not escape the percent sign.
function decodeIfPossible(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

// Returns the server's listing with up to `pageCount` pages of entries. It also has the `folder`,
// and `seenVersion`, the newest version that the listing reflects.
async function loadFolder(folder, pageCount = folderPages) {
  const url = `/folders${encodePath(folder)}`;
  const listing = await requestJson("GET", url);
  for (let page = 1; listing.more && page < pageCount; page++) {
    const lastName = nameOf(listing.entries.at(-1).path);
    const nextPage = await requestJson("GET", `${url}?after=${encodeURIComponent(lastName)}`);
    listing.entries.push(...nextPage.entries);
    listing.more = nextPage.more;
  }

  // A cursor begins with `EPOCH-VERSION`. The server reads it before the entries, so an entry can
  // be newer than the cursor. The user will see that entry, so its version counts as seen, too.
  let seenVersion = Number(listing.cursor.split("-")[1]);
  for (const entry of listing.entries) seenVersion = Math.max(seenVersion, entry.version);

  return { ...listing, folder, seenVersion };
}

async function loadCurrentFolder() {
  const folder = folderFromUrl();
  try {
    // The browser would resolve `.` and `..` in the request's URL, and so reach another route.
    const hasDots = folder.split("/").some((name) => name === "." || name === "..");
    if (!hasDots) return await loadFolder(folder);
  } catch (error) {
    if (![404, 422].includes(error.status)) throw error;
  }

  // Perhaps another device has deleted the folder. Go to the root folder, unless the user has
  // already gone elsewhere.
  if (folder === folderFromUrl()) {
    history.replaceState(null, "", "#/");
    $("error").textContent = `There is no folder ${folder.slice(1)}.`;
  }
  return loadFolder(folderFromUrl());
}

// A selected entry is named by its id, because it may move, and another one may take its path.
/** @type {(subject: { id?: number, path: string }, query?: object) => string} */
function historyUrl({ id, path }, query = {}) {
  if (id === undefined) return `/versions${encodePath(path)}?${new URLSearchParams(query)}`;
  return `/versions?${new URLSearchParams({ id, ...query })}`;
}

// Returns the versions of a file, or of a folder and everything in it, newest first.
async function loadVersions(subject) {
  const versions = [];
  for (let page = 0; page < historyPages; page++) {
    const before = versions.at(-1)?.version;
    const pageVersions = await requestJson("GET", historyUrl(subject, before && { before }));
    versions.push(...pageVersions);
    if (pageVersions.length !== HISTORY_PAGE_SIZE) break;
  }
  return versions;
}

// Returns the `subject` and the `versions` of the history: those of the selected entry, unless it
// is gone for good, and otherwise those of the folder.
async function loadHistory(folder) {
  const subject = selected;
  const versions = subject ? await loadVersions(subject) : [];
  if (versions.length === 0) {
    return { subject: { path: folder }, versions: await loadVersions({ path: folder }) };
  }

  subject.path = versions.find(({ id }) => id === subject.id)?.current_path ?? subject.path;
  return { subject, versions };
}

// Loads and shows the current state, and returns the cursor for asking about later changes.
async function refresh() {
  latestRefreshId++;
  const refreshId = latestRefreshId;

  const listing = await loadCurrentFolder();
  const [{ subject, versions }, shares, uploads] = await Promise.all([
    loadHistory(listing.folder),
    requestJson("GET", "/shares"),
    requestJson("GET", "/uploads"),
    closeObsoleteNotice(),
  ]);

  // Refreshes can overlap, and a slow one must not overwrite the result of a newer one.
  if (refreshId > shownRefreshId) {
    shownRefreshId = refreshId;
    shown = { ...listing, shares, versions, subject };
    showFolder(shown);
    showAbandonedUploads(uploads);
    showHistory(versions, subject);
    showUndoWarning();
    clearNetworkErrors();
  }
  return listing.cursor;
}

// A short outage can fail a request without breaking the long poll, so `followChanges` may not
// notice when it ends.
async function refreshOnceReachable() {
  if (isAwaitingServer) return;

  isAwaitingServer = true;
  await pause(ERROR_READING_MS);
  // `followChanges` reports the errors that a retry does not cure.
  await retry(refresh, () => {}).catch(() => {});
  isAwaitingServer = false;
}

async function requestAndRefresh(method, url, headers) {
  await request(method, url, undefined, headers);
  await refresh();
}

// Refreshes the page after every change, for as long as the page is open.
async function followChanges() {
  while (true) {
    try {
      const cursor = await refresh();
      showSyncState(null);
      await waitForChange(cursor);
      // Wait a moment, so that a burst of changes needs only one refresh.
      await pause(REFRESH_DELAY_MS);
    } catch (error) {
      if (error.status === 401) {
        // The session has ended. Reloading brings up the sign-in form.
        location.reload();
        return;
      }

      // A stale cursor is not an outage, because the next refresh gets a new cursor.
      const isCursorStale = error.status === 410;
      showSyncState(isCursorStale ? null : error);
      await pause(RECONNECT_DELAY_MS);
    }
  }
}

// Repeats a long poll until the cursor moves. It also moves for changes that add no version, such
// as a new share link.
async function waitForChange(cursor) {
  while (true) {
    const response = await requestJson("GET", `/changes?since=${cursor}`);
    if (response.cursor !== cursor) return;
  }
}

function showSyncState(error) {
  $("live").textContent = describeSyncState(error);
  $("live").dataset.on = !error;
}

function describeSyncState(error) {
  if (!error) return "in sync";
  return isNetworkError(error) ? "offline" : `not up to date: ${error.message}`;
}

// The folder

function showFolder({ folder, entries, more, used, quota, shares }) {
  showBreadcrumbs(folder);
  showFolderShare(findShareAround(folder));

  // Sorting by kind in reverse puts "folder" before "file".
  const sortedEntries = entries.toSorted(
    (a, b) => b.kind.localeCompare(a.kind) || compareByPath(a, b),
  );
  const rows = sortedEntries.map((entry) => {
    const share = shares.find(({ path }) => path === entry.path);
    return withKey(entry.path, renderEntryRow(entry, share));
  });
  replaceRowsIfChanged($("folder").querySelector(".entries"), rows);

  $("more").hidden = !more;
  $("meter").value = used / quota;
  $("usage").textContent = `${formatSize(used)} of ${formatSize(quota)}`;
}

function showBreadcrumbs(folder) {
  // Keep the links of an unchanged folder, because the browser drops a click on a replaced link.
  const nav = document.querySelector("nav");
  if (nav.dataset.folder === folder) return;
  nav.dataset.folder = folder;

  const names = folder.split("/");
  const nodes = [];
  for (const [depth, name] of names.entries()) {
    if (depth > 0) nodes.push(" / ");
    const path = names.slice(0, depth + 1).join("/");
    nodes.push(renderFolderLink(path, name || "My files"));
  }
  replaceRows(nav, nodes);
}

// Tells the user that strangers can read everything in the open folder.
function showFolderShare(share) {
  $("folder-shared").hidden = !share;

  const introduction = `Anyone can read everything in ${nameOf(share?.path ?? "")} at `;
  const parts = share ? [element("span", {}, introduction, renderShareUrl(share))] : [];
  replaceRowsIfChanged($("folder-shared"), parts);
}

function renderFolderLink(path, text) {
  return element("a", { href: `#${encodePath(path) || "/"}` }, text);
}

function renderEntryRow({ path, kind, size, modified }, share) {
  const isFile = kind === "file";
  const link = isFile
    ? element("a", { href: `/files${encodePath(path)}`, download: "" }, nameOf(path))
    : renderFolderLink(path, nameOf(path));

  return element(
    "li",
    { className: kind },
    link,
    element("small", {}, isFile ? `${formatSize(size)} · ${formatTime(modified)}` : ""),
    renderEntryActions(path, Boolean(share)),
    share ? renderShareLink(share) : "",
  );
}

function renderEntryActions(path, isShared) {
  const openHistory = async () => {
    const { id } = shown.entries.find((entry) => entry.path === path);
    await selectHistory({ id, path });
    document.querySelector("aside").scrollIntoView({ block: "nearest" });
  };
  const toggleShare = () =>
    requestAndRefresh(isShared ? "DELETE" : "PUT", `/shares${encodePath(path)}`);

  return element(
    "span",
    { className: "actions" },
    renderButton("History", openHistory),
    renderButton(isShared ? "Unshare" : "Share", toggleShare),
    renderButton("Rename", () => askToRename(path)),
    renderButton("Move", () => askToMove(path)),
    renderButton("Delete", () => deleteEntry(path)),
  );
}

function renderShareLink(share) {
  const link = renderShareUrl(share);
  return element("span", { className: "link soft" }, "Anyone can read it at ", link);
}

function renderShareUrl(share) {
  const { href } = new URL(share.url, location);
  return element("a", { href }, href);
}

// Shows the space taken by chunks that belong to no file yet. While this page is uploading, such
// chunks are normal, so the message stays hidden.
function showAbandonedUploads({ used }) {
  $("unfinished").hidden = !used || isUploading();
  $("unfinished").querySelector("span").textContent =
    `Unfinished uploads use ${formatSize(used)}. Drop their files again to resume them.`;
}

// Changing entries

function askToCreateFolder() {
  askForName({ title: "New folder", action: "Create" }, (name) => {
    const path = `${shown.folder}/${name}`;
    return requestAndRefresh("MKCOL", `/dav${encodePath(path)}`);
  });
}

async function askToRename(path) {
  const name = nameOf(path);
  const options = { title: `Rename ${name}`, action: "Rename", isShared: hasShares(path), name };

  let currentPath = path;
  await askForName(options, async (newName) => {
    const newPath = `${parentOf(path)}/${newName.normalize()}`;
    await moveEntry(path, newPath);
    currentPath = newPath;
  });
  focusEntryButton(currentPath, "Rename");
}

async function askToMove(path) {
  const name = nameOf(path);
  const options = { title: `Move ${name}`, action: "Move here", isShared: hasShares(path), path };

  await askForFolder(options, async (folder) => {
    const newPath = `${folder}/${name}`;
    const hadShares = hasShares(path);
    await moveEntry(path, newPath);

    const sharing = findShareAround(folder) ? ", where anyone with the link can read it" : "";
    showUndoNotice(`Moved ${name} to ${nameOf(folder) || "My files"}${sharing}.`, {
      hadShares,
      movedTo: newPath,
      returnsTo: parentOf(path),
      undo: () => moveEntry(newPath, path),
      canUndo: async () => (await hasEntry(newPath)) && !(await hasEntry(path)),
    });
  });
  focusEntryButton(path, "Move");
}

function moveEntry(from, to) {
  const headers = { destination: `/dav${encodePath(to)}`, overwrite: "F" };
  return requestAndRefresh("MOVE", `/dav${encodePath(from)}`, headers);
}

async function deleteEntry(path) {
  const hadShares = hasShares(path);
  // Send our cursor, so that the server refuses if the entry has changes that we have not shown.
  await requestAndRefresh("DELETE", `/files${encodePath(path)}?since=${shown.cursor}`);

  const versionsUrl = `/versions${encodePath(path)}`;
  showUndoNotice(`Deleted ${nameOf(path)}.`, {
    hadShares,
    returnsTo: parentOf(path),
    undo: () => restore(path),
    canUndo: async () => {
      const [newest] = await requestJson("GET", versionsUrl);
      return newest?.path === path && newest.kind === "deleted" && newest.is_latest;
    },
  });
}

const hasEntry = (path) => exists(`/dav${encodePath(path)}`);

// Returns whether this path, or anything below it, has a share link.
function hasShares(path) {
  return shown.shares.some((share) => isWithin(share.path, path));
}

// Returns the link of this folder or of a folder above it, if there is one.
function findShareAround(folder) {
  return shown.shares.find((share) => isWithin(folder, share.path));
}

// A closing dialog returns the focus to the button that opened it, but a refresh may have replaced
// that button. This focuses the same button in the entry's current row.
function focusEntryButton(path, text) {
  const list = $("folder").querySelector(".entries");
  const buttons = list.querySelectorAll(`[data-key="${CSS.escape(path)}"] button`);
  const button = [...buttons].find(({ textContent }) => textContent === text);
  focusIn(list, button);
}

// Reports an action, and offers to `undo` it for as long as `canUndo` returns true. Undoing puts an
// entry into the folder `returnsTo`, and after a move, takes it from the path `movedTo`.
function showUndoNotice(text, action) {
  const undoAndClose = async () => {
    const endsLinks = undoEndsLinks(action);
    const isCanceled = (await action.undo()) === false;
    if (isCanceled) return;

    closeNotice(action);
    if (endsLinks) showNotice({}, `Moved ${nameOf(action.movedTo)} back. Its links have ended.`);
  };
  const warning = action.hadShares ? " Its links have ended, and Undo does not restore them." : "";

  showNotice(action, text + warning, renderButton("Undo", undoAndClose));
  showUndoWarning();
}

function showNotice(action, text, ...buttons) {
  undoable = action;
  $("notice").replaceChildren(
    element("span", { className: "grow" }, text, element("span", { id: "undo-warning" })),
    ...buttons,
    renderButton("Close", () => closeNotice(action)),
  );
  $("notice").hidden = false;
}

const undoEndsLinks = ({ movedTo }) => movedTo !== undefined && hasShares(movedTo);

// Says what Undo would do to links, which can be created while the notice is open.
function showUndoWarning() {
  if (!undoable?.undo) return;

  const warnings = [
    undoEndsLinks(undoable) ? " Undo ends its current links." : "",
    findShareAround(undoable.returnsTo) ? " Undo puts it into a shared folder." : "",
  ];
  $("undo-warning").textContent = warnings.join("");
}

// Closes the notice of an action, unless that of a later action has replaced it.
function closeNotice(action) {
  if (action !== undoable) return;

  undoable = null;
  $("notice").hidden = true;
}

async function closeObsoleteNotice() {
  const action = undoable;
  if (action?.undo && !(await action.canUndo())) closeNotice(action);
}

// The history

function selectHistory(entry) {
  selected = entry;
  historyPages = 1;
  return refresh();
}

function showHistory(versions, { id, path: historyPath }) {
  const title = historyPath ? `History of ${nameOf(historyPath)}` : "History";
  const rows = summarizeVersions(versions).map((change) => renderHistoryRow(change, historyPath));
  replaceRowsIfChanged(document.querySelector("aside ol"), rows);
  document.querySelector("aside h2").textContent = title;

  $("all").hidden = id === undefined;
  $("older").hidden = versions.length < HISTORY_PAGE_SIZE * historyPages;
  $("purge").hidden = versions.length === 0;
}

// Returns the changes that get a row in the history. Each is a version with one more field:
// `includesContent` if it is a deleted folder that also stands for everything deleted with it.
function summarizeVersions(versions) {
  const changes = [];
  for (const version of versions) {
    const previous = changes.at(-1);
    if (previous && wasDeletedWith(version, previous)) previous.includesContent = true;
    else changes.push({ ...version, includesContent: false });
  }

  // A move is a new version and a deletion. If the list has both, one row is enough.
  const isShownAtNewPath = ({ path, at }) =>
    changes.some((change) => change.moved_from === path && change.at === at);
  return changes.filter((change) => !(change.moved_to && isShownAtNewPath(change)));
}

function wasDeletedWith(version, folderVersion) {
  return (
    version.kind === "deleted" &&
    folderVersion.kind === "deleted" &&
    version.at === folderVersion.at &&
    version.path.startsWith(`${folderVersion.path}/`)
  );
}

function renderHistoryRow(change, historyPath) {
  const { className, text } = describeChange(change);
  const details = element(
    "small",
    {},
    [text, formatTime(change.at), ...describePlace(change)].join(" · "),
  );

  // The name links to the entry's own history, because a deleted folder has no "History" button.
  const openHistory = withErrorMessage((event) => {
    event.preventDefault();
    return selectHistory({ id: change.id, path: change.current_path });
  });
  const name = element("a", { href: "#", onclick: openHistory }, change.path.slice(1));

  const row = element(
    "li",
    { className },
    element("div", { className: "grow" }, name, details),
    element("span", { className: "actions" }, ...renderHistoryActions(change, historyPath)),
  );

  // Rows of different versions can look the same. The key makes them differ, or else
  // `replaceRowsIfChanged` could keep an old row, whose buttons would restore the wrong version.
  return withKey(`${historyPath}:${change.id}:${change.version}`, row);
}

// Returns the text for a change, and the class that gives its row a color.
function describeChange({ path, kind, size, includesContent, moved_from, moved_to }) {
  if (moved_from) return { className: "slow", text: describeMove(path, "from", moved_from) };
  if (moved_to) return { className: "slow", text: describeMove(path, "to", moved_to) };

  const descriptions = {
    file: { className: "pass", text: formatSize(size) },
    folder: { className: "slow", text: "new folder" },
    deleted: { className: "fail", text: includesContent ? "deleted with its content" : "deleted" },
    kept: { className: "deny", text: "not deleted, because another device had changed it" },
  };
  return descriptions[kind];
}

// Returns a note on where a restore would take effect, unless that is obvious.
function describePlace({ path, current_path }) {
  return current_path === path ? [] : [`now ${current_path.slice(1)}`];
}

function describeMove(path, direction, otherPath) {
  if (parentOf(path) === parentOf(otherPath)) return `renamed ${direction} ${nameOf(otherPath)}`;
  return `moved ${direction} ${parentOf(otherPath).slice(1) || "My files"}`;
}

function renderHistoryActions({ current_path: path, kind, version, is_latest }, historyPath) {
  const isStillDeleted = kind === "deleted" && is_latest;
  const isOldFileVersion = kind === "file" && !is_latest;

  const actions = [];
  if (isStillDeleted || isOldFileVersion) {
    actions.push(renderButton("Restore", () => restore(path, { version })));
  }

  // Some clients delete a folder one file at a time, so offer to restore the whole folder at once.
  if (isStillDeleted && historyPath && historyPath !== path) {
    const button = renderButton("Restore all", () => restore(historyPath, { version }));
    button.title = `Brings back everything that ${nameOf(historyPath)} had before this deletion`;
    actions.push(button);
  }

  if (kind === "file") {
    const href = `/files${encodePath(path)}?version=${version}`;
    actions.push(element("a", { href, download: "" }, "Download"));
  }
  return actions;
}

// Restores an entry, and asks first if that would show a link something new. Returns `false` if the
// user declines.
/** @type {(path: string, query?: { version?: number, publish?: boolean }) => Promise<boolean>} */
async function restore(path, query = {}) {
  let restored;
  try {
    restored = await requestJson("POST", historyUrl({ path }, query));
  } catch (error) {
    if (!error.type?.endsWith("files:would-publish")) throw error;
    return confirm(PUBLISH_QUESTION) && restore(path, { ...query, publish: true });
  }

  await refresh();
  const namesake = shown.versions.find(
    ({ moved_from, at }) => moved_from === path && at === restored.at,
  );
  if (namesake) {
    showNotice({}, `Restored ${nameOf(path)}. The other folder is now ${nameOf(namesake.path)}.`);
  } else if (restored.path !== path) {
    showNotice({}, `Restored as ${restored.path.slice(1)}, because the name is taken.`);
  }
  return true;
}

async function purgeHistory() {
  const { subject } = shown;
  const name = nameOf(subject.path) || "all folders";
  const question = `Remove all old versions and deleted files of ${name}? This cannot be undone.`;
  if (!confirm(question)) return;

  await requestAndRefresh("DELETE", historyUrl(subject));
}

// Choosing files to upload

function uploadPickedFiles() {
  const picker = $("picker");
  const items = [...picker.files].map((file) => ({ path: `${shown.folder}/${file.name}`, file }));
  enqueueUploads(items, shown.seenVersion);
  picker.value = "";
}

async function uploadDroppedFiles(event) {
  event.preventDefault();
  document.body.classList.remove("dragging");

  const { folder, seenVersion } = shown;
  const droppedItems = [...event.dataTransfer.items].filter((item) => item.kind === "file");
  const lists = droppedItems.map((item) => {
    const entry = item.webkitGetAsEntry();
    const file = item.getAsFile();
    return entry ? listFiles(entry, folder) : [{ path: `${folder}/${file.name}`, file }];
  });
  enqueueUploads((await Promise.all(lists)).flat(), seenVersion);
}

// Starting the page

await signedIn;
$("dav").textContent = new URL("/dav", location).href;

$("choose").onclick = withErrorMessage(() => $("picker").click());
$("picker").onchange = uploadPickedFiles;
$("new-folder").onclick = withErrorMessage(askToCreateFolder);
$("discard").onclick = withErrorMessage(() => requestAndRefresh("DELETE", "/uploads"));
$("clear").onclick = withErrorMessage(clearFinishedUploads);
$("all").onclick = withErrorMessage(() => selectHistory(null));
$("purge").onclick = withErrorMessage(purgeHistory);
$("more").onclick = withErrorMessage(() => {
  folderPages++;
  return refresh();
});
$("older").onclick = withErrorMessage(() => {
  historyPages++;
  return refresh();
});

window.onhashchange = withErrorMessage(() => {
  folderPages = 1;
  return selectHistory(null);
});
window.ondragover = (event) => {
  event.preventDefault();
  document.body.classList.add("dragging");
};
window.ondragleave = () => document.body.classList.remove("dragging");
window.ondrop = withErrorMessage(uploadDroppedFiles);

followChanges();
