// The example search page. It shows the submitted query and the user's id, and can clear the search
// history. The suggestions come from widget.js, which the server appends to this script, and which
// also stores the `suggest` cookie and the history. This file uses `$` from the shared helpers.

function showSubmittedQuery() {
  const query = new URLSearchParams(location.search).get("q")?.trim();
  if (!query) return;

  $("note").textContent =
    `You searched for “${query}”. This example only suggests. ` +
    "Others get your search as a suggestion once enough users, five by default, have made it.";
  $("box").value = query;
}

// The user has no id until their first search, so the footer is hidden until then.
function showUserId() {
  const userId = document.cookie.match(/(?:^|; )suggest=(\w+)/)?.[1] ?? "";
  $("user").textContent = userId;
  $("own").hidden = !userId;
}

function clearSearchHistory() {
  delete localStorage.suggest;
  $("clear").textContent = "Cleared";
  // Taking the focus closes the suggestions, which may still show the history.
  $("clear").focus();
}

showSubmittedQuery();
showUserId();
$("clear").onclick = clearSearchHistory;
// Leave the focus in the search box until the click is complete. Otherwise, the suggestions would
// close, and in a short window, the button would move away from under the mouse.
$("clear").onmousedown = (event) => event.preventDefault();
