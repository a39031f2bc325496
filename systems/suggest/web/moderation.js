// The messages after a command that has changed something, and after one that has not.
const MESSAGES = {
  block: ["Blocked.", "This text was already blocked."],
  unblock: ["Unblocked.", "This text was not blocked."],
  erase: ["Erased.", "No search for this phrase is stored."],
  "erase?user": ["Erased.", "No search of this user is stored."],
};
const say = (textContent, className = "") => Object.assign($("status"), { textContent, className });

// Returns the answer, or shows why there is none.
function call(path, body) {
  const headers = { authorization: `Bearer ${sessionStorage.secret}` };
  return fetchJson(path, { method: "POST", headers, body }).catch(({ type, message }) => {
    if (type?.endsWith("wrong-key")) delete sessionStorage.secret;
    say(sessionStorage.secret ? message : "The key is wrong.", "error");
  });
}

async function list() {
  const filter = $("filter").value;
  const answer = sessionStorage.secret && (await call("phrases", filter));
  $("tools").hidden = $("out").hidden = !sessionStorage.secret;
  $("in").hidden = !!sessionStorage.secret;
  if (!answer || filter !== $("filter").value) return;
  $("blocks").textContent = answer.blocks;
  replaceRows(
    $("phrases"),
    answer.phrases.map(([text, searches]) => {
      const row = cloneTemplate("phrase");
      row.cells[0].textContent = text;
      row.cells[1].textContent = `${searches.toLocaleString("en")} ×`;
      for (const button of row.querySelectorAll("button"))
        button.onclick = () => run(button.value, text);
      return row;
    }),
  );
}

async function run(command, text) {
  if (command.startsWith("erase") && !confirm(`Erase “${text}”? You cannot undo this.`)) return;
  say("Working…");
  const answer = await call(command, text);
  await list();
  if (answer) say(MESSAGES[command][answer.changed ? 0 : 1]);
}

$("tools").onsubmit = (event) => {
  event.preventDefault();
  run(event.submitter.value, event.target[0].value);
};
$("in").onsubmit = (event) => {
  event.preventDefault();
  sessionStorage.secret = $("key").value;
  $("in").reset();
  say("");
  list();
};
$("out").onclick = () => {
  delete sessionStorage.secret;
  location.reload();
};
$("filter").oninput = list;
list();
