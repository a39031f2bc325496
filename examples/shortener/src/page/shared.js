const $ = id => document.getElementById(id);
const withoutScheme = url => url.replace(/^https?:\/\//, "");
// People often leave out the scheme.
const withScheme = url => /^\s*[a-z]+:(?!\d)/i.test(url) ? url : `https://${url.trim()}`;

// Sends a request with the key of the team, if there is one. Errors have a message for people.
async function call(method, path, body) {
  const headers = { "content-type": "application/json", "x-api-key": sessionStorage.secret ?? "" };
  const response = await fetch(path, { method, headers, body: JSON.stringify(body) }).catch(() => null);
  const answer = await response?.json().catch(() => null);
  if (response?.ok) return answer;
  const message = response?.status === 429
    ? `You have created too many links. Try again in ${response.headers.get("retry-after")} s.`
    : answer?.detail ?? "The service does not answer. Try again.";
  throw Object.assign(new Error(message), { status: response?.status });
}

// Returns an event handler that shows the error of an action in an element.
const reporting = (id, action) => event => {
  event?.preventDefault();
  action().then(() => "", error => error.message).then(message => $(id).textContent = message);
};

// Creates the card of a link from the template of the page.
function card(short, long) {
  const card = $("link").content.firstElementChild.cloneNode(true);
  Object.assign(card.querySelector(".short"), { href: short, textContent: withoutScheme(short) });
  card.querySelector(".long").textContent = long;
  card.querySelector(".clicks").href = `${new URL(short).pathname}+`;
  // `navigator.clipboard` is missing on plain HTTP.
  card.querySelector(".copy").onclick = ({ target }) => {
    const field = card.appendChild(Object.assign(document.createElement("textarea"), { value: short, readOnly: true }));
    field.select();
    target.textContent = document.execCommand("copy") ? "Copied" : "Cannot copy";
    field.remove();
    target.focus();
  };
  return card;
}
