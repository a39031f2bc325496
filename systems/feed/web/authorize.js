const { name } = await signedIn;

function say(question, details) {
  $("question").textContent = question;
  $("details").textContent = details;
}

async function ask(method, path, show) {
  const response = await fetch(path + location.search, { method });
  const answer = await response.json();
  $("allow").hidden = true;
  if (response.ok) show(answer);
  else say("This app cannot log in", answer.error_description ?? answer.error ?? answer.detail);
}

ask("GET", "/oauth/question", ({ app, scopes, rights, target }) => {
  const actions = new Intl.ListFormat("en").format(rights) || "act";
  const next = target ? `The access goes to ${target}. ` : "";
  say(
    `Allow “${app}” to use your account?`,
    `It can ${actions} as ${name}. Its scopes are: ${scopes}. ${next}To refuse, close this page.`,
  );
  $("allow").hidden = false;
});

$("allow").onclick = () =>
  ask("POST", "/oauth/authorize", ({ code, redirect }) => {
    if (redirect) return location.assign(redirect);
    say("Paste this code into the app", "It works once, within 10 minutes.");
    Object.assign($("code"), { textContent: code, hidden: false });
  });
