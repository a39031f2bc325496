const searched = new URLSearchParams(location.search).get("q")?.trim();
if (searched) {
  $("note").textContent = `You searched for “${searched}”. This example only suggests.`;
  $("box").value = searched;
}
$("user").textContent = document.cookie.match(/(?:^|; )suggest=(\w+)/)?.[1] ?? "";
$("own").hidden = !$("user").textContent;
$("clear").onclick = () => {
  delete localStorage.suggest;
  $("clear").textContent = "Cleared";
};
