// Shows a folder and its history, and follows the changes of other devices.

let shown = { folder: "", entries: [] };
let selected = null;
let latestRefresh = 0;
let shownRefresh = 0;
const wanted = { entries: 1, versions: 1 };
const currentFolder = () =>
  location.hash.startsWith("#/")
    ? decodeURIComponent(location.hash.slice(1)).normalize().replace(/\/+$/, "")
    : "";
const folderLink = (path, text) => element("a", { href: `#${encode(path) || "/"}` }, text);
const change = async (...parts) => {
  await request(...parts);
  await refresh();
};

async function readFolder(folder, pages = wanted.entries) {
  const listing = await json("GET", `/folders${encode(folder)}`);
  for (let page = 1; listing.more && page < pages; page++) {
    const after = encodeURIComponent(nameOf(listing.entries.at(-1).path));
    const { entries, more } = await json("GET", `/folders${encode(folder)}?after=${after}`);
    Object.assign(listing, { entries: listing.entries.concat(entries), more });
  }
  // A change can come between the cursor and the entries. The user has seen it, too.
  const version = listing.cursor.split("-")[1];
  const seen = listing.entries.reduce(
    (newest, entry) => Math.max(newest, entry.version),
    Number(version),
  );
  return { ...listing, folder, seen };
}

async function readHistory(path) {
  const versions = [];
  for (let page = 0; page < wanted.versions && versions.length === 100 * page; page++) {
    versions.push(
      ...(await json(
        "GET",
        `/versions${encode(path)}${page ? `?before=${versions.at(-1).version}` : ""}`,
      )),
    );
  }
  return versions;
}

// Shows the current state, and returns its cursor.
async function refresh() {
  const number = ++latestRefresh;
  const folder = currentFolder();
  const listing = await readFolder(folder).catch((error) => {
    if (error.status !== 404) throw error;
    // Another device has deleted this folder.
    history.replaceState(null, "", "#/");
    return readFolder("");
  });
  const scope = selected ?? listing.folder;
  const reads = [readHistory(scope), json("GET", "/shares"), json("GET", "/uploads")];
  const [versions, shares, uploads] = await Promise.all(reads);
  if (number > shownRefresh) {
    shownRefresh = number;
    shown = { ...listing, shares };
    showFolder(shown);
    showUnfinished(uploads);
    showHistory(versions, scope);
  }
  return listing.cursor;
}

function showFolder({ folder, entries, more, used, quota, shares }) {
  const names = folder.split("/");
  const links = names.map((name, depth) =>
    folderLink(names.slice(0, depth + 1).join("/"), name || "My files"),
  );
  replaceRows(find("nav"), links.flatMap((link) => [" / ", link]).slice(1));
  const sorted = entries.toSorted(
    (a, b) => b.kind.localeCompare(a.kind) || a.path.localeCompare(b.path),
  );
  showRows(
    find(".entries"),
    sorted.map((entry) =>
      withKey(
        entry.path,
        entryRow(
          entry,
          shares.find((share) => share.path === entry.path),
        ),
      ),
    ),
  );
  find("#more").hidden = !more;
  find("#meter").value = used / quota;
  find("#usage").textContent = `${formatSize(used)} of ${formatSize(quota)}`;
}

function showUnfinished({ used }) {
  find("#unfinished").hidden = !used || unfinished > 0;
  find("#unfinished span").textContent =
    `Unfinished uploads use ${formatSize(used)}. Drop their files again to resume them.`;
}

// Tells what has happened, and offers to undo it.
function showNotice(text, undo) {
  const notice = find("#notice");
  const close = () => (notice.hidden = true);
  const actions = [
    button("Undo", async () => {
      await undo();
      close();
    }),
    button("Close", close),
  ];
  notice.replaceChildren(element("span", { className: "grow" }, text), ...actions);
  notice.hidden = false;
}

const move = (from, to) =>
  change("MOVE", `/dav${encode(from)}`, undefined, {
    destination: `/dav${encode(to)}`,
    overwrite: "F",
  });
const hasLinks = (path) => shown.shares.some((share) => `${share.path}/`.startsWith(`${path}/`));

// A dialog cannot return the focus to its button if the list has changed in the meantime.
function focusAction(path, text) {
  const buttons = document.querySelectorAll(`#folder [data-key="${CSS.escape(path)}"] button`);
  focusIn(
    find(".entries"),
    [...buttons].find((button) => button.textContent === text),
  );
}

async function rename(path) {
  const name = nameOf(path);
  const texts = { title: `Rename ${name}`, action: "Rename", isShared: hasLinks(path), name };
  await askName(texts, async (chosen) => {
    const target = `${parentOf(path)}/${chosen.normalize()}`;
    await move(path, target);
    path = target;
  });
  focusAction(path, "Rename");
}

async function moveElsewhere(path) {
  const name = nameOf(path);
  await askFolder(
    { title: `Move ${name}`, action: "Move here", isShared: hasLinks(path), path },
    async (folder) => {
      await move(path, `${folder}/${name}`);
      showNotice(`Moved ${name} to ${nameOf(folder) || "My files"}.`, () =>
        move(`${folder}/${name}`, path),
      );
    },
  );
  focusAction(path, "Move");
}

async function remove(path) {
  await change("DELETE", `/files${encode(path)}?since=${shown.cursor}`);
  showNotice(`Deleted ${nameOf(path)}.`, () => change("POST", `/versions${encode(path)}`));
}

function entryRow({ path, kind, size, modified }, share) {
  const url = encode(path);
  const isFile = kind === "file";
  const link = share && new URL(share.url, location).href;
  return element(
    "li",
    { className: kind },
    isFile
      ? element("a", { href: `/files${url}`, download: "" }, nameOf(path))
      : folderLink(path, nameOf(path)),
    element("small", {}, isFile ? `${formatSize(size)} · ${formatTime(modified)}` : ""),
    element(
      "span",
      { className: "actions" },
      button("History", async () => {
        await select(path);
        find("aside").scrollIntoView({ block: "nearest" });
      }),
      button(share ? "Unshare" : "Share", () => change(share ? "DELETE" : "PUT", `/shares${url}`)),
      button("Rename", () => rename(path)),
      button("Move", () => moveElsewhere(path)),
      button("Delete", () => remove(path)),
    ),
    share
      ? element(
          "span",
          { className: "link soft" },
          "Anyone can read it at ",
          element("a", { href: link }, link),
        )
      : "",
  );
}

function showHistory(versions, path) {
  const seen = new Set();
  const rows = [];
  for (const version of versions) {
    const isLatest = !seen.has(version.path);
    if (version.kind !== "kept") seen.add(version.path);

    // The deletion of a folder is one row, which stands for all that was deleted with it.
    const last = rows.at(-1);
    const isDeletion = version.kind === "deleted" && last?.kind === "deleted";
    if (isDeletion && last.at === version.at && version.path.startsWith(`${last.path}/`))
      last.members++;
    else rows.push({ ...version, isLatest, members: 0 });
  }
  showRows(
    find("aside ol"),
    rows.map((row) => versionRow(row, path)),
  );
  find("aside h2").textContent = path ? `History of ${nameOf(path)}` : "History";
  find("#all").hidden = !selected;
  find("#older").hidden = versions.length < 100 * wanted.versions;
  find("#purge").hidden = !versions.length;
}

function versionRow({ path, kind, size, at, version, isLatest, members }, scope) {
  const [className, text] = {
    file: ["pass", formatSize(size)],
    folder: ["slow", "new folder"],
    deleted: ["fail", members ? "deleted with its content" : "deleted"],
    kept: ["deny", "not deleted, because another device had changed it"],
  }[kind];
  const restore = (text, target) =>
    button(text, () => change("POST", `/versions${encode(target)}?version=${version}`));

  const actions = [];
  if (kind === "deleted" ? isLatest : kind === "file" && !isLatest)
    actions.push(restore("Restore", path));
  // Some clients delete a folder file by file.
  if (kind === "deleted" && isLatest && scope && scope !== path) {
    const title = `Brings back everything that ${nameOf(scope)} had before this deletion`;
    actions.push(Object.assign(restore("Restore all", scope), { title }));
  }
  if (kind === "file")
    actions.push(
      element("a", { href: `/files${encode(path)}?version=${version}`, download: "" }, "Download"),
    );

  // A deleted folder has no other way to its history.
  const showOwnHistory = reporting((event) => {
    event.preventDefault();
    return select(path);
  });
  const name = element("a", { href: "#", onclick: showOwnHistory }, path.slice(1));
  const row = element(
    "li",
    { className },
    element(
      "div",
      { className: "grow" },
      name,
      element("small", {}, `${text} · ${formatTime(at)}`),
    ),
    element("span", { className: "actions" }, ...actions),
  );
  // Rows that look the same must not keep the buttons of other versions.
  return withKey(`${scope}:${version}`, row);
}

function select(path) {
  selected = path;
  wanted.versions = 1;
  return refresh();
}

async function follow() {
  const showLive = (isOn) =>
    (Object.assign(find("#live"), { textContent: isOn ? "in sync" : "offline" }).dataset.on = isOn);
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
  "#new-folder": () => {
    askName({ title: "New folder", action: "Create" }, (name) =>
      change("MKCOL", `/dav${encode(`${shown.folder}/${name}`)}`),
    );
  },
  "#discard": () => change("DELETE", "/uploads"),
  "#clear": () => {
    for (const row of document.querySelectorAll("#uploads :is(.done, .failed)")) row.remove();
    find("#uploads").hidden = !unfinished;
  },
  "#more": () => {
    wanted.entries++;
    return refresh();
  },
  "#older": () => {
    wanted.versions++;
    return refresh();
  },
  "#all": () => select(null),
  "#purge": async () => {
    const path = selected ?? shown.folder;
    const question = `Remove all old versions and deleted files of ${nameOf(path) || "all folders"}? This cannot be undone.`;
    if (confirm(question)) await change("DELETE", `/versions${encode(path)}`);
  },
};
for (const [selector, handler] of Object.entries(handlers))
  find(selector).onclick = reporting(handler);
find("#picker").onchange = ({ target }) => {
  enqueue(
    [...target.files].map((file) => [`${shown.folder}/${file.name}`, file]),
    shown.seen,
  );
  target.value = "";
};
onhashchange = reporting(() => {
  wanted.entries = 1;
  return select(null);
});
ondragover = (event) => {
  event.preventDefault();
  document.body.classList.add("dragging");
};
ondragleave = () => document.body.classList.remove("dragging");
ondrop = reporting(async (event) => {
  event.preventDefault();
  ondragleave();
  const { folder, seen } = shown;
  const items = [...event.dataTransfer.items].filter((item) => item.kind === "file");
  const found = items.map((item) => {
    const entry = item.webkitGetAsEntry();
    const file = item.getAsFile();
    return entry ? walk(entry, folder) : [[`${folder}/${file.name}`, file]];
  });
  enqueue((await Promise.all(found)).flat(), seen);
});
follow();
