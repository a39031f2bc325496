const $ = selector => document.querySelector(selector);
const sleep = seconds => new Promise(resolve => setTimeout(resolve, 1000 * seconds));
const time = seconds => new Date(1000 * Math.round(seconds)).toISOString().slice(seconds < 3600 ? 14 : 12, 19);
const speed = kbit => kbit < 1000 ? `${Math.round(kbit)} kbit/s` : `${+(kbit / 1000).toFixed(1)} Mbit/s`;

// The person who is signed in, if any.
let me;

function create(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children.filter(Boolean));
  return element;
}

// Returns the response, or throws the explanation of the server with its status.
async function request(method, path, options) {
  const response = await fetch(path, { method, ...options });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  throw Object.assign(new Error(problem.detail ?? `The server answered ${response.status}.`), { status: response.status });
}

const get = async path => (await request("GET", path)).json();

function explain(error) {
  Object.assign($("#problem"), { hidden: false, textContent: error.message });
  clearTimeout(explain.timer);
  explain.timer = setTimeout(() => $("#problem").hidden = true, 8000);
}

// Wraps the handler of something that only people with an account can do.
const action = work => async event => {
  event.preventDefault();
  if (!me) $("#ask-sign-in")?.click();
  await signedIn;
  await work(event).catch(explain);
};

function languageName(code) {
  try {
    return code === "und" ? "Unknown language" : new Intl.DisplayNames("en", { type: "language" }).of(code);
  } catch {
    return code;
  }
}

const status = await get("/status");
