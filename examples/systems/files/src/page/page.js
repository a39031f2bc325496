// Shows a folder and its history, and follows the changes of other devices.

let shown = { folder: "", entries: [] }, selected = null, latestRefresh = 0;
const wanted = { entries: 1, versions: 1 };
const currentFolder = () => location.hash.startsWith("#/") ? decodeURIComponent(location.hash.slice(1)).replace(/\/+$/, "") : "";
const folderLink = (path, text) => element("a", { href: `#${encode(path) || "/"}` }, text);
const change = async (...parts) => { await request(...parts); await refresh(); };

async function readFolder(folder) {
  const listing = await json("GET", `/folders${encode(folder)}`);
  for (let page = 1; listing.more && page < wanted.entries; page++) {
    const after = encodeURIComponent(nameOf(listing.entries.at(-1).path));
    const { entries, more } = await json("GET", `/folders${encode(folder)}?after=${after}`);
    Object.assign(listing, { entries: listing.entries.concat(entries), more });
  }
  // A change can come between the cursor and the entries. The person has seen it, too.
  const version = listing.cursor.split("-")[1];
  const seen = listing.entries.reduce((newest, entry) => Math.max(newest, entry.version), Number(version));
  return { ...listing, folder, seen };
}

async function readHistory(path) {
  const versions = [];
  for (let page = 0; page < wanted.versions && versions.length === 100 * page; page++) {
    versions.push(...await json("GET", `/versions${encode(path)}${page ? `?before=${versions.at(-1).version}` : ""}`));
  }
  return versions;
}

// Shows the current state, and returns its cursor.
async function refresh() {
  const number = ++latestRefresh, folder = currentFolder();
  const listing = await readFolder(folder).catch(error => {
    if (error.status !== 404) throw error;
    // Another device has deleted this folder.
    history.replaceState(null, "", "#/");
    return readFolder("");
  });
  const [versions, shares] = await Promise.all([readHistory(selected ?? listing.folder), json("GET", "/shares")]);
  if (number === latestRefresh) {
    showFolder(shown = listing, shares);
    showHistory(versions, selected ?? listing.folder);
  }
  return listing.cursor;
}

function showFolder({ folder, entries, more, used, quota }, shares) {
  const names = folder.split("/");
  const links = names.map((name, depth) => folderLink(names.slice(0, depth + 1).join("/"), name || "My files"));
  find("nav").replaceChildren(...links.flatMap(link => [" / ", link]).slice(1));
  const sorted = entries.toSorted((a, b) => b.kind.localeCompare(a.kind) || a.path.localeCompare(b.path));
  showRows(find(".entries"), sorted.map(entry => entryRow(entry, shares.find(share => share.path === entry.path))));
  find("#more").hidden = !more;
  find("#meter").value = used / quota;
  find("#usage").textContent = `${formatSize(used)} of ${formatSize(quota)}`;
}

function entryRow({ path, kind, size, modified }, share) {
  const url = encode(path), isFile = kind === "file", link = share && new URL(share.url, location).href;
  const remove = () => change("DELETE", `/files${url}?since=${shown.cursor}`);
  return element("li", { className: kind },
    isFile ? element("a", { href: `/files${url}`, download: "" }, nameOf(path)) : folderLink(path, nameOf(path)),
    element("small", {}, isFile ? `${formatSize(size)} · ${formatTime(modified)}` : ""),
    element("span", { className: "actions" },
      button("History", async () => { await select(path); find("aside").scrollIntoView({ block: "nearest" }); }),
      button(share ? "Unshare" : "Share", () => change(share ? "DELETE" : "PUT", `/shares${url}`)),
      button("Delete", remove)),
    share ? element("span", { className: "link soft" }, "Anyone can read it at ", element("a", { href: link }, link)) : "");
}

function showHistory(versions, path) {
  const seen = new Set();
  showRows(find("aside ol"), versions.map(version => {
    const isLatest = !seen.has(version.path);
    if (version.kind !== "kept") seen.add(version.path);
    return versionRow(version, isLatest);
  }));
  find("aside h2").textContent = path ? `History of ${nameOf(path)}` : "History";
  find("#all").hidden = !selected;
  find("#older").hidden = versions.length < 100 * wanted.versions;
  find("#purge").hidden = !versions.length;
}

function versionRow({ path, kind, size, at, version }, isLatest) {
  const [className, text] = {
    file: ["pass", formatSize(size)],
    folder: ["slow", "new folder"],
    deleted: ["fail", "deleted"],
    kept: ["deny", "not deleted, because another device had changed it"],
  }[kind];
  const url = `${encode(path)}?version=${version}`;
  return element("li", { className },
    element("div", { className: "grow" }, path.slice(1), element("small", {}, `${text} · ${formatTime(at)}`)),
    kind !== "file" ? "" : element("span", { className: "actions" },
      isLatest ? "" : button("Restore", () => change("POST", `/versions${url}`)),
      element("a", { href: `/files${url}`, download: "" }, "Download")));
}

function select(path) {
  selected = path;
  wanted.versions = 1;
  return refresh();
}

async function follow() {
  const showLive = isOn => Object.assign(find("#live"), { textContent: isOn ? "in sync" : "offline" }).dataset.on = isOn;
  for (;;) {
    try {
      const cursor = await refresh();
      showLive(true);
      while (!(await json("GET", `/changes?since=${cursor}`)).changes.length);
      // Many changes in a row need only one refresh.
      await pause(200);
    } catch (error) {
      if (error.status === 401) return location.reload();
      showLive(error.status === 410);
      await pause(1000);
    }
  }
}

await signedIn;
find("#dav").textContent = new URL("/dav", location).href;
const handlers = {
  "#choose": () => find("#picker").click(),
  "#new-folder": async () => {
    const name = prompt("Name of the folder");
    if (name) await change("MKCOL", `/dav${encode(`${shown.folder}/${name}`)}`);
  },
  "#clear": () => {
    for (const row of document.querySelectorAll("#uploads :is(.done, .failed)")) row.remove();
    find("#uploads").hidden = !unfinished;
  },
  "#more": () => { wanted.entries++; return refresh(); },
  "#older": () => { wanted.versions++; return refresh(); },
  "#all": () => select(null),
  "#purge": async () => {
    const path = selected ?? shown.folder;
    const question = `Remove all old versions and deleted files of ${nameOf(path) || "all folders"}? This cannot be undone.`;
    if (confirm(question)) await change("DELETE", `/versions${encode(path)}`);
  },
};
for (const [selector, handler] of Object.entries(handlers)) find(selector).onclick = reporting(handler);
find("#picker").onchange = ({ target }) => {
  enqueue([...target.files].map(file => [`${shown.folder}/${file.name}`, file]), shown.seen);
  target.value = "";
};
onhashchange = reporting(() => { wanted.entries = 1; return select(null); });
ondragover = event => { event.preventDefault(); document.body.classList.add("dragging"); };
ondragleave = () => document.body.classList.remove("dragging");
ondrop = reporting(async event => {
  event.preventDefault();
  ondragleave();
  const { folder, seen } = shown, items = [...event.dataTransfer.items].filter(item => item.kind === "file");
  const found = items.map(item => {
    const entry = item.webkitGetAsEntry(), file = item.getAsFile();
    return entry ? walk(entry, folder) : [[`${folder}/${file.name}`, file]];
  });
  enqueue((await Promise.all(found)).flat(), seen);
});
follow();
