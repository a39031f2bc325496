const LINKS = "rest/v3/short-urls";
const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
const localTime = (date) =>
  new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
let page = 1;
let requests = 0;

async function list(number = 1) {
  const request = ++requests;
  try {
    if (!sessionStorage.secret) return $("links").replaceChildren();
    const query = new URLSearchParams({
      page: number,
      itemsPerPage: 20,
      searchTerm: $("search").value,
    });
    const { data, pagination } = (await call("GET", `${LINKS}?${query}`)).shortUrls;
    // A late answer must not replace a newer one.
    if (request !== requests) return;
    page = number;
    replaceRows($("links"), data.map(show));
    $("count").textContent = count(pagination.totalItems, "link");
    $("newer").hidden = page === 1;
    $("older").hidden = page >= pagination.pagesCount;
  } catch (error) {
    if (error.status === 401) delete sessionStorage.secret;
    throw error;
  } finally {
    $("team").hidden = $("out").hidden = !sessionStorage.secret;
    $("in").hidden = !!sessionStorage.secret;
  }
}

function show(link) {
  const expired = Date.parse(link.meta.validUntil) < Date.now() && "expired";
  const item = card(link.shortUrl, [expired, link.title, link.longUrl].filter(Boolean).join(" · "));
  const clicks = item.querySelector(".clicks");
  clicks.textContent = count(link.visitsSummary.total, "click");
  if (link.domain) clicks.href = `${link.shortUrl}+`;
  item.querySelector(".edit").onclick = () => edit(link);
  item.querySelector(".tags").append(
    ...link.tags.map((tag) =>
      element("button", {
        textContent: tag,
        onclick: reporting("error", () => {
          $("search").value = tag;
          return list();
        }),
      }),
    ),
  );
  return withKey(link.shortUrl, item);
}

// Opens the form for a link, or for a new one.
function edit(link) {
  const { longUrl, customSlug, title, tags, validUntil } = $("form").elements;
  longUrl.value = link?.longUrl ?? "";
  customSlug.value = link?.shortCode ?? "";
  title.value = link?.title ?? "";
  tags.value = link?.tags.join(" ") ?? "";
  validUntil.value = link?.meta.validUntil ? localTime(new Date(link.meta.validUntil)) : "";
  customSlug.disabled = !!link;
  $("delete").hidden = !link;
  $("refused").textContent = "";
  async function send(method, body) {
    const path = link ? `${LINKS}/${link.shortCode}?domain=${link.domain ?? ""}` : LINKS;
    // A double click must not create two links.
    $("save").disabled = true;
    await call(method, path, body).finally(() => ($("save").disabled = false));
    $("dialog").close();
    if (!link) $("search").value = "";
    reporting("error", () => list(link && page))();
  }
  const fields = () => ({
    longUrl: withScheme(longUrl.value),
    customSlug: customSlug.value || null,
    title: title.value,
    tags: tags.value.match(/[^\s,]+/g) ?? [],
    validUntil: validUntil.value ? new Date(validUntil.value) : null,
  });
  // Only changes are sent, because a colleague may have edited the link since the list was loaded.
  const before = fields();
  const isChanged = ([name, value]) => String(value) !== String(before[name]);
  const changes = () => Object.fromEntries(Object.entries(fields()).filter(isChanged));
  $("form").onsubmit = reporting("refused", () =>
    link ? send("PATCH", changes()) : send("POST", fields()),
  );
  $("delete").onclick = reporting(
    "refused",
    async () => confirm(`Delete ${link.shortUrl} and its clicks?`) && send("DELETE"),
  );
  $("dialog").showModal();
}

$("in").onsubmit = reporting("error", () => {
  sessionStorage.secret = $("key").value;
  $("in").reset();
  return list();
});
$("out").onclick = () => {
  delete sessionStorage.secret;
  list();
};
$("search").oninput = reporting("error", list);
$("newer").onclick = reporting("error", () => list(page - 1));
$("older").onclick = reporting("error", () => list(page + 1));
$("new").onclick = () => edit();
$("cancel").onclick = () => $("dialog").close();
reporting("error", list)();
