// Helpers for the shortener's pages. The server puts this file in front of each page's own script,
// in the same module.
//
// Defines: `withScheme`, `withoutScheme`, `describeExpiry`, `callApi`, `showError`,
// `showingErrorsIn`, and `createLinkCard`.
// Uses: `$`, `cloneTemplate`, `element`, and `fetchJson` from the helpers that all systems share.

const withoutScheme = (url) => url.replace(/^https?:\/\//, "");

// The hosts that can be recognized without a scheme. A single word counts only with a port.
const HOST_PATTERNS = [
  /^([^\s.:@]+\.)+\p{L}[^\s.:@]*\.?(:\d+)?$/u,
  /^(localhost|\d+(\.\d+){3}|\[[\da-f:.]+\])(:\d+)?$/i,
  /^[a-z][\w-]*:\d{1,5}$/i,
];

// Adds "https://" to a URL that begins with a host, because users often leave the scheme out. Any
// other text stays as it is, so that the server refuses it instead of creating a dead link.
function withScheme(text) {
  const url = text.trim();
  const [host] = url.split(/[/?#]/);
  return HOST_PATTERNS.some((pattern) => pattern.test(host)) ? `https://${url}` : url;
}

// Says when a link expires. `expiresAt` is anything that `Date` accepts, or missing for "never".
function describeExpiry(expiresAt) {
  if (!expiresAt) return "";

  const date = new Date(expiresAt);
  const time = date.toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
  return date > Date.now() ? `Expires on ${time}` : `Expired on ${time}`;
}

// Sends a request, with the team's key if the user has signed in, and returns the response's JSON
// body. If the request fails, this throws an error whose message can be shown to the user.
function callApi(method, path, body, extraHeaders) {
  const headers = { "content-type": "application/json", "x-api-key": sessionStorage.secret ?? "" };
  return fetchJson(path, {
    method,
    headers: { ...headers, ...extraHeaders },
    body: JSON.stringify(body),
  });
}

/** @param {Error} error */
function showError(error) {
  $("error").textContent = error.message;
}

// Returns an event handler that runs the asynchronous `action` instead of the event's default. The
// element with this id then shows the action's error, or is cleared if the action succeeded.
function showingErrorsIn(id, action) {
  return async (event) => {
    event?.preventDefault();
    try {
      await action();
      $(id).textContent = "";
    } catch (error) {
      $(id).textContent = error.message;
    }
  };
}

// Copies a text to the clipboard by selecting it in a temporary field inside `container`, because
// `navigator.clipboard` is not available over plain HTTP. Returns whether this worked.
function copyToClipboard(text, container) {
  const field = element("textarea", { value: text, readOnly: true });
  container.append(field);
  field.select();
  const isCopied = document.execCommand("copy");
  field.remove();
  return isCopied;
}

// Creates the card for a link from the page's `link` template.
function createLinkCard(shortUrl, description, expiresAt) {
  const card = cloneTemplate("link");
  const anchor = card.querySelector(".short");
  anchor.href = shortUrl;
  anchor.textContent = withoutScheme(shortUrl);
  card.querySelector(".long").textContent = description;
  card.querySelector(".expiry").textContent = describeExpiry(expiresAt);
  // A link's statistics are at its own path followed by "+".
  card.querySelector(".clicks").href = `${new URL(shortUrl).pathname}+`;

  const copyButton = card.querySelector(".copy");
  copyButton.onclick = () => {
    copyButton.textContent = copyToClipboard(shortUrl, card) ? "Copied" : "Cannot copy";
    copyButton.focus();
  };
  return card;
}
