// The team's page, which lists, searches, creates, edits, and deletes links through the
// Shlink-compatible API. The team's key is kept in the tab's session storage, as `secret`.
//
// Uses: `withScheme`, `callApi`, `showError`, `showingErrorsIn`, and `createLinkCard` from
// shared.js in this directory, and the helpers that all systems share.

const LINKS_PATH = "rest/v3/short-urls";
const LINKS_PER_PAGE = 20;

let currentPage = 1;
const listGuard = new ViewGuard();
const editorGuard = new ViewGuard();

const isSignedIn = () => Boolean(sessionStorage.secret);
const pathOfLink = (link) => `${LINKS_PATH}/${link.shortCode}?domain=${link.domain ?? ""}`;

function countWithNoun(count, noun) {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

// Formats a date for a `datetime-local` input, which expects the local time without a time zone.
function toLocalDateTime(date) {
  const shifted = new Date(date - date.getTimezoneOffset() * 60_000);
  return shifted.toISOString().slice(0, "YYYY-MM-DDTHH:MM:SS".length);
}

function createTagButton(tag) {
  const searchForTag = () => {
    $("search").value = tag;
    return loadLinks();
  };
  return element("button", { textContent: tag, onclick: showingErrorsIn("error", searchForTag) });
}

function createEditableCard(link) {
  const description = [link.title, link.longUrl].filter(Boolean).join(" · ");
  const card = createLinkCard(link.shortUrl, description, link.meta.validUntil);

  const clicks = card.querySelector(".clicks");
  clicks.textContent = countWithNoun(link.visitsSummary.total, "click");
  // A link on another domain also has its statistics there, so a path alone would not find them.
  if (link.domain) clicks.href = `${link.shortUrl}+`;

  card.querySelector(".edit").onclick = () => openEditor(link);
  card.querySelector(".tags").append(...link.tags.map(createTagButton));
  return withKey(link.shortUrl, card);
}

function renderLinks({ data, pagination }) {
  replaceRows($("links"), data.map(createEditableCard));
  $("count").textContent = countWithNoun(pagination.totalItems, "link");
  $("newer").hidden = currentPage === 1;
  $("older").hidden = currentPage >= pagination.pagesCount;
}

function renderSignInState() {
  $("out").hidden = !isSignedIn();
  $("team").hidden = !isSignedIn();
  $("in").hidden = isSignedIn();
}

async function fetchLinks(page) {
  const searchTerm = $("search").value;
  const query = new URLSearchParams({ page, itemsPerPage: LINKS_PER_PAGE, searchTerm });
  const { shortUrls } = await callApi("GET", `${LINKS_PATH}?${query}`);
  return shortUrls;
}

/**
 * Shows an error, and empties the list, which would otherwise pass for the one that has failed.
 * @param {Error} error
 */
function showListError(error) {
  showError(error);
  $("links").replaceChildren();
  $("count").textContent = "";
}

// Shows one page of the links that match the search. If the user has no key, or the server refuses
// it, this shows the sign-in form instead.
async function loadLinks(page = 1) {
  const isCurrentList = listGuard.enter();

  try {
    if (!isSignedIn()) {
      $("links").replaceChildren();
      return;
    }

    const links = await keepTrying(() => fetchLinks(page), showListError, isCurrentList);
    if (!links) return;

    // The last page disappears when its only link is deleted, so show the one before it.
    if (links.data.length === 0 && page > 1) return await loadLinks(page - 1);

    currentPage = page;
    renderLinks(links);
  } catch (error) {
    if (error.status === 401) delete sessionStorage.secret;
    throw error;
  } finally {
    renderSignInState();
  }
}

function fillEditor(link) {
  const { longUrl, customSlug, title, tags, validUntil } = $("form").elements;
  longUrl.value = link?.longUrl ?? "";
  customSlug.value = link?.shortCode ?? "";
  title.value = link?.title ?? "";
  tags.value = link?.tags.join(" ") ?? "";
  validUntil.value = link?.meta.validUntil ? toLocalDateTime(new Date(link.meta.validUntil)) : "";

  customSlug.disabled = Boolean(link);
  $("delete").hidden = !link;
  $("refused").textContent = "";
}

function readEditor() {
  const { longUrl, customSlug, title, tags, validUntil } = $("form").elements;
  return {
    longUrl: withScheme(longUrl.value),
    customSlug: customSlug.value || null,
    title: title.value,
    tags: tags.value.match(/[^\s,]+/g) ?? [],
    validUntil: validUntil.value ? new Date(validUntil.value) : null,
  };
}

// Returns the fields that differ from `original`. They are compared as strings, because `!==` would
// find any two arrays or dates different.
function changedFields(original, edited) {
  const hasChanged = ([name, value]) => String(value) !== String(original[name]);
  return Object.fromEntries(Object.entries(edited).filter(hasChanged));
}

// Sends a request from the editor, and closes the editor if the request succeeds, unless the user
// has opened it for another link in the meantime.
async function submitEditor(method, path, body) {
  const isCurrentEditor = editorGuard.watch();
  await callApi(method, path, body);
  if (isCurrentEditor()) $("dialog").close();
}

// These show their errors on the page itself, so they also work once the editor is closed.
const showFirstPage = showingErrorsIn("error", () => loadLinks(1));
const reloadCurrentPage = showingErrorsIn("error", () => loadLinks(currentPage));

async function createLink() {
  await submitEditor("POST", LINKS_PATH, readEditor());
  // Clear the search, which might otherwise hide the new link.
  $("search").value = "";
  showFirstPage();
}

// Sends only the fields that the user has changed, because a colleague may have edited the others
// since the list was loaded.
async function updateLink(link, originalFields) {
  await submitEditor("PATCH", pathOfLink(link), changedFields(originalFields, readEditor()));
  reloadCurrentPage();
}

async function deleteLink(link) {
  if (!confirm(`Delete ${link.shortUrl} and its clicks?`)) return;
  await submitEditor("DELETE", pathOfLink(link));
  reloadCurrentPage();
}

// Opens the dialog for editing `link`, or for creating a link if none is given.
function openEditor(link) {
  editorGuard.enter();
  fillEditor(link);
  const originalFields = readEditor();

  const save = link ? () => updateLink(link, originalFields) : createLink;
  $("form").onsubmit = ignoringRepeats(showingErrorsIn("refused", save));
  $("delete").onclick = ignoringRepeats(showingErrorsIn("refused", () => deleteLink(link)));
  $("dialog").showModal();
}

function signIn() {
  sessionStorage.secret = $("key").value;
  $("in").reset();
  return loadLinks();
}

function signOut() {
  delete sessionStorage.secret;
  loadLinks();
}

$("in").onsubmit = showingErrorsIn("error", signIn);
$("out").onclick = signOut;
$("search").oninput = showFirstPage;
$("newer").onclick = showingErrorsIn("error", () => loadLinks(currentPage - 1));
$("older").onclick = showingErrorsIn("error", () => loadLinks(currentPage + 1));
$("new").onclick = () => openEditor();
$("cancel").onclick = () => $("dialog").close();

showFirstPage();
