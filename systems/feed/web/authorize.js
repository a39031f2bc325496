// The OAuth consent page, which asks whether an app may use the user's account. This is the page's
// only file. It uses `signedIn` from `sign_in.html`, and the helpers of `shared.js`.

const account = await signedIn;

function showMessage(heading, details) {
  $("question").textContent = heading;
  $("details").textContent = details;
}

/** @param {Error} error */
function showFailure({ message }) {
  $("failure").textContent = message;
  $("failure").hidden = false;
}

// Sends the app's OAuth parameters, which are in this page's query string, to an endpoint.
async function sendOAuthRequest(method, path, onSuccess) {
  const response = await fetchResponse(path + location.search, { method });
  if (isTemporaryStatus(response.status)) throw await readError(response);
  const body = (await readJson(response)) ?? throwNoAnswer();

  $("failure").hidden = true;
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

keepTrying(() => sendOAuthRequest("GET", "/oauth/question", askForConsent), showFailure);
$("allow").onclick = ignoringRepeats(() =>
  sendOAuthRequest("POST", "/oauth/authorize", passAuthorizationCodeToApp).catch(showFailure),
);
