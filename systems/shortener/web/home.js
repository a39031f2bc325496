const saved = () => JSON.parse(localStorage.getItem("links") ?? "[]");

function show({ short_url, url }) {
  const link = card(short_url, url);
  link.querySelector("img").src = `${new URL(short_url).pathname}.svg`;
  $("links").prepend(link);
}

$("form").onsubmit = reporting("error", async () => {
  const { url, alias, expires_in, permanent } = Object.fromEntries(new FormData($("form")));
  const link = {
    url: withScheme(url),
    alias: alias || null,
    expires_in: Number(expires_in) || null,
    permanent: !!permanent,
  };
  const made = { ...(await call("POST", "shorten", link)), url: link.url };
  localStorage.setItem("links", JSON.stringify([...saved(), made].slice(-20)));
  show(made);
  $("form").reset();
  document.querySelector(".copy").focus();
});

saved().forEach(show);
