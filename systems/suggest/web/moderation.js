// The moderation page, on which an operator blocks phrases and erases searches. The operator's key
// is kept in the tab's session storage, as `secret`. This is the page's only script. It uses the
// shared helpers.

// The message to show after each command. A command's name is both the `value` of its buttons and
// the URL to which it is sent.
const RESULT_MESSAGES = {
  block: { changed: "Blocked.", unchanged: "This text was already blocked." },
  unblock: { changed: "Unblocked.", unchanged: "This text was not blocked." },
  erase: { changed: "Erased.", unchanged: "No search for this phrase is stored." },
  "erase?user": { changed: "Erased.", unchanged: "No search of this user is stored." },
};

const STILL_LISTED_MESSAGE =
  "No search for this phrase remains, but it is still suggested, because it is in the word list. " +
  "Block it to hide it.";

const STILL_HIDDEN_MESSAGE =
  "Another block still hides this text: that of a part of it, or of the text without + and #.";

const listGuard = new ViewGuard();

const isSignedIn = () => Boolean(sessionStorage.secret);

function showStatus(text, className = "") {
  $("status").textContent = text;
  $("status").className = className;
}

// Sends a request with the key, and returns the response's JSON body.
function postWithKey(path, body, key = sessionStorage.secret) {
  const headers = { authorization: `Bearer ${key}` };
  return fetchJson(path, { method: "POST", headers, body, isRead: path === "phrases" });
}

/**
 * Shows why a request has failed, and forgets the key if the server says that it is wrong.
 * @param {Error & { type?: string }} error
 */
function showError(error) {
  const isKeyWrong = error.type?.endsWith("wrong-key");
  if (isKeyWrong) delete sessionStorage.secret;
  showStatus(isKeyWrong ? "The key is wrong." : error.message, "error");
}

function createPhraseRow([phrase, searchCount]) {
  const row = cloneTemplate("phrase");
  row.cells[0].textContent = phrase;
  row.cells[1].textContent = `${searchCount.toLocaleString("en")} ×`;
  for (const button of row.querySelectorAll("button")) {
    button.onclick = ignoringRepeats(() => runCommand(button.value, phrase));
  }
  return row;
}

function renderSignInState() {
  $("out").hidden = !isSignedIn();
  $("tools").hidden = !isSignedIn();
  $("in").hidden = isSignedIn();
}

/**
 * Shows an error, and empties the table, which would otherwise pass for the one that has failed.
 * @param {Error} error
 */
function showListError(error) {
  showError(error);
  $("phrases").replaceChildren();
}

// Shows the phrases that match the filter, or the sign-in form if the user has no valid key.
async function loadPhrases() {
  const isCurrentList = listGuard.enter();
  const isWanted = () => isSignedIn() && isCurrentList();
  const load = () => postWithKey("phrases", $("filter").value);
  const response = await keepTrying(load, showListError, isWanted).catch(showError);
  renderSignInState();
  if (!response) return;

  $("blocks").textContent = response.blocks;
  replaceRows($("phrases"), response.phrases.map(createPhraseRow));
}

async function runCommand(command, text) {
  if (command.startsWith("erase") && !confirm(`Erase “${text}”? You cannot undo this.`)) return;

  showStatus("Working…");
  const response = await postWithKey(command, text).catch(showError);
  await loadPhrases();
  if (!response) return;

  const messages = RESULT_MESSAGES[command];
  const result = response.changed ? messages.changed : messages.unchanged;
  if (response.listed) showStatus(STILL_LISTED_MESSAGE);
  else showStatus(response.hidden ? `${result} ${STILL_HIDDEN_MESSAGE}` : result);
}

// Keeps the key only once the server has accepted it.
async function signIn() {
  const key = $("key").value;
  showStatus("");
  if (!(await postWithKey("phrases", "", key).catch(showError))) return;

  sessionStorage.secret = key;
  $("in").reset();
  await loadPhrases();
}

function signOut() {
  delete sessionStorage.secret;
  location.reload();
}

for (const form of $("tools").querySelectorAll("form")) {
  const [input] = form.elements;
  form.onsubmit = ignoringRepeats((event) => runCommand(event.submitter.value, input.value));
}
$("in").onsubmit = ignoringRepeats(signIn);
$("out").onclick = signOut;
$("filter").oninput = loadPhrases;

loadPhrases();
