// The home page, which shortens links and remembers the latest ones in the browser.
//
// Uses: `withScheme`, `describeExpiry`, `callApi`, `showError`, `showingErrorsIn`, and
// `createLinkCard` from shared.js in this directory, and the helpers that all systems share.

const MAX_SAVED_LINKS = 20;

const loadSavedLinks = () => JSON.parse(localStorage.getItem("links") ?? "[]");

/** @param {string} shortUrl */
function forgetLink(shortUrl) {
  const links = loadSavedLinks().filter((link) => link.short_url !== shortUrl);
  localStorage.setItem("links", JSON.stringify(links));
  cardOf(shortUrl)?.remove();
}

/** @param {string} shortUrl */
const cardOf = (shortUrl) => [...$("links").children].find((card) => card.dataset.key === shortUrl);

function saveLink(link) {
  // An alias can be used again once its link is deleted.
  forgetLink(link.short_url);

  const links = [...loadSavedLinks(), link].slice(-MAX_SAVED_LINKS);
  localStorage.setItem("links", JSON.stringify(links));
}

/**
 * Updates a saved link's card, because the team may have edited or deleted the link.
 * @param {{ short_url: string, url: string, created_at?: number }} saved
 */
async function refreshLink(saved) {
  const { short_url } = saved;
  const card = cardOf(short_url);
  // The team can have the visitors of a missing link redirected, instead of getting a 404.
  const response = await fetchResponse(`${new URL(short_url).pathname}.json`, {
    redirect: "manual",
  });
  if (!card?.isConnected) return;
  if (response.status === 404 || response.type === "opaqueredirect") return forgetLink(short_url);
  if (!response.ok) throw await readError(response);

  const { url, created_at, expires_at } = await readJson(response);
  // Somebody else can take the alias of a deleted link.
  if (saved.created_at && saved.created_at !== created_at) return forgetLink(short_url);

  // The server does not tell the target of an expired link, but this browser still knows it.
  const hasExpired = expires_at && expires_at <= Date.now();
  const fallback = hasExpired ? saved.url : "The target is not public.";
  card.querySelector(".long").textContent = url ?? fallback;
  card.querySelector(".expiry").textContent = describeExpiry(expires_at);
}

function refreshSavedLinks() {
  for (const link of loadSavedLinks()) {
    keepTrying(() => refreshLink(link), showError).catch(showError);
  }
}

function showLink({ short_url, url, expiresAt }) {
  cardOf(short_url)?.remove();

  const card = withKey(short_url, createLinkCard(short_url, url, expiresAt));
  // A link's QR code is at its own path followed by ".svg".
  keepLoading(card.querySelector("img")).src = `${new URL(short_url).pathname}.svg`;
  $("links").prepend(card);
}

function readForm() {
  const { url, alias, expires_in, permanent } = Object.fromEntries(new FormData($("form")));
  return {
    url: withScheme(url),
    alias: alias || null,
    expires_in: Number(expires_in) || null,
    permanent: Boolean(permanent),
  };
}

function explainRateLimit(error) {
  const seconds = error.status === 429 ? error.headers.get("retry-after") : null;
  if (seconds) error.message = `You have created too many links. Try again in ${seconds} s.`;
  throw error;
}

// The last request that got no response. It may have created its link, so a second attempt sends
// the same idempotency key, and gets that link instead of another one, or "This alias is taken."
let unanswered;

async function postOnce(request) {
  const json = JSON.stringify(request);
  const isRepeated = unanswered?.json === json;
  const key = isRepeated ? unanswered.key : crypto.getRandomValues(new Uint32Array(4)).join("-");
  unanswered = null;

  return callApi("POST", "shorten", request, { "idempotency-key": key }).catch((error) => {
    if (!error.status) unanswered = { json, key };
    throw error;
  });
}

async function shortenLink() {
  const request = readForm();
  if (/\shttps?:\/\//i.test(request.url)) {
    throw new Error("These are two addresses. Enter only one, or write its space as %20.");
  }

  const response = await postOnce(request).catch(explainRateLimit);

  const expiresAt = request.expires_in && Date.now() + 1000 * request.expires_in;
  const link = { ...response, url: request.url, expiresAt };
  saveLink(link);
  showLink(link);

  // Leave the form and the focus alone if the user has already begun to enter the next link.
  if (JSON.stringify(readForm()) !== JSON.stringify(request)) return;

  $("form").reset();
  // The new link is at the top, so its button is the first one.
  document.querySelector(".copy").focus();
}

$("form").onsubmit = ignoringRepeats(showingErrorsIn("error", shortenLink));
// Open the options, because the browser can only report an invalid field that is visible.
$("form").elements.alias.oninvalid = () => {
  document.querySelector("details").open = true;
};
loadSavedLinks().forEach(showLink);
// Unlike `load`, this event also fires when the Back button restores the page.
addEventListener("pageshow", refreshSavedLinks);
