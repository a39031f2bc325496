// The OAuth consent page, which asks whether an app may use the user's account. This is the page's
// only file. It uses `signedIn` from `sign_in.html`, and the helpers of `shared.js`.

const account = await signedIn;

function showMessage(heading, details) {
  $("question").textContent = heading;
  $("details").textContent = details;
}

// Sends the app's OAuth parameters, which are in this page's query string, to an endpoint.
async function sendOAuthRequest(method, path, onSuccess) {
  const response = await fetch(path + location.search, { method }).catch(() => null);
  const body = await response?.json().catch(() => null);
  $("failure").textContent = NO_ANSWER_MESSAGE;
  $("failure").hidden = Boolean(body);
  if (!body) return;

  $("allow").hidden = true;
  if (response.ok) onSuccess(body);
  else showMessage("This app cannot log in", body.error_description ?? body.error ?? body.detail);
}

function askForConsent({ app, scopes, rights, target }) {
  const actions = new Intl.ListFormat("en").format(rights) || "act";
  const sentences = [`It can ${actions} as ${account.name}.`, `Its scopes are: ${scopes}.`];
  if (target) sentences.push(`The access goes to ${target}.`);
  sentences.push("To refuse, close this page.");

  showMessage(`Allow “${app}” to use your account?`, sentences.join(" "));
  $("allow").hidden = false;
}

// Passes the authorization code to the app. If the app has no address to redirect to, as with a
// command-line client, the user has to copy the code.
function passAuthorizationCodeToApp({ code, redirect }) {
  if (redirect) {
    location.assign(redirect);
    return;
  }

  showMessage("Paste this code into the app", "It works once, within 10 minutes.");
  $("code").textContent = code;
  $("code").hidden = false;
}

sendOAuthRequest("GET", "/oauth/question", askForConsent);
$("allow").onclick = ignoringRepeats(() =>
  sendOAuthRequest("POST", "/oauth/authorize", passAuthorizationCodeToApp),
);
