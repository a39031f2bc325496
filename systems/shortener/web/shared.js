const withoutScheme = (url) => url.replace(/^https?:\/\//, "");
// Users often leave out the scheme.
const withScheme = (url) => (/^\s*[a-z]+:(?!\d)/i.test(url) ? url : `https://${url.trim()}`);

// Sends a request with the key of the team, if there is one. Errors have a message for the user.
function call(method, path, body) {
  const headers = { "content-type": "application/json", "x-api-key": sessionStorage.secret ?? "" };
  return fetchJson(path, { method, headers, body: JSON.stringify(body) }).catch((error) => {
    const wait = error.status === 429 && error.headers.get("retry-after");
    if (wait) error.message = `You have created too many links. Try again in ${wait} s.`;
    throw error;
  });
}

// Returns an event handler that shows the error of an action in an element.
const reporting = (id, action) => (event) => {
  event?.preventDefault();
  action()
    .then(
      () => "",
      (error) => error.message,
    )
    .then((message) => ($(id).textContent = message));
};

// Creates the card of a link from the template of the page.
function card(short, long) {
  const card = cloneTemplate("link");
  Object.assign(card.querySelector(".short"), { href: short, textContent: withoutScheme(short) });
  card.querySelector(".long").textContent = long;
  card.querySelector(".clicks").href = `${new URL(short).pathname}+`;
  // `navigator.clipboard` is missing on plain HTTP.
  card.querySelector(".copy").onclick = ({ target }) => {
    const field = card.appendChild(element("textarea", { value: short, readOnly: true }));
    field.select();
    target.textContent = document.execCommand("copy") ? "Copied" : "Cannot copy";
    field.remove();
    target.focus();
  };
  return card;
}
