const time = (seconds) =>
  new Date(1000 * Math.round(seconds)).toISOString().slice(seconds < 3600 ? 14 : 12, 19);
const speed = (kbit) =>
  kbit < 1000 ? `${Math.round(kbit)} kbit/s` : `${+(kbit / 1000).toFixed(1)} Mbit/s`;

// The user who is signed in, if any.
let me;

function explain(error) {
  Object.assign($("problem"), { hidden: false, textContent: error.message });
  clearTimeout(explain.timer);
  explain.timer = setTimeout(() => ($("problem").hidden = true), 8000);
}

// Wraps the handler of something that only users with an account can do.
const action = (work) => async (event) => {
  event.preventDefault();
  if (!me) $("ask-sign-in")?.click();
  await signedIn;
  await work(event).catch(explain);
};

// Returns a `fetchJson` that sends one request at a time, so that an old answer never replaces a newer one.
function inOrder() {
  let last;
  return (path) => (last = Promise.allSettled([last]).then(() => fetchJson(path)));
}

function languageName(code) {
  try {
    return code === "und"
      ? "Unknown language"
      : new Intl.DisplayNames("en", { type: "language" }).of(code);
  } catch {
    return code;
  }
}

const status = await fetchJson("/status");
