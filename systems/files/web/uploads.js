// Uploads files, and shows which of their chunks the server had already.

let queue = Promise.resolve();
let unfinished = 0;
addEventListener("beforeunload", (event) => unfinished && event.preventDefault());

// Uploads pairs of a path and a file. `seen` is the newest version that the page showed at the drop.
function enqueue(files, seen) {
  unfinished += files.length;
  // The server stores names in NFC, and macOS has them in NFD.
  const start = ([path, file]) => upload(path.normalize(), file, seen).finally(() => unfinished--);
  queue = queue.then(() => inParallel(files, start)).then(() => refresh().catch(() => {}));
}

async function upload(path, file, seen) {
  const status = element("small", {}, "reading");
  const bar = element("div", { className: "chunks" });
  const title = element("span", { className: "grow" }, path.slice(1));
  const row = element("li", {}, element("div", { className: "row" }, title, status), bar);
  find("#uploads").hidden = false;
  find("#uploads ul").prepend(row);
  find("#uploads li.done:nth-child(n + 200)")?.remove();
  const say = (text) => (status.textContent = text);
  const patiently = (work) =>
    persist(work, (error) => {
      say(error.status ? `${error.message} Trying again.` : "waiting for the connection");
    });
  try {
    if (file) {
      const base = await patiently(() => baseOf(path, seen));
      // Without HTTPS or localhost, browsers offer no SHA-256.
      say(
        await (crypto.subtle ? sendChunks : sendWhole)({ path, file, base, bar, say, patiently }),
      );
    } else {
      await patiently(() => createFolder(path));
      say("empty folder");
    }
    row.className = "done";
  } catch (error) {
    say(error.message);
    row.className = "failed";
  }
}

async function createFolder(path) {
  await createParents(path);
  try {
    await request("MKCOL", `/dav${encode(path)}`);
  } catch (error) {
    if (error.status !== 405) throw error;
    // Something has this name already. Listing it fails unless it is a folder.
    await json("GET", `/folders${encode(path)}`);
  }
}

// Ignores the answers, because most parents exist already. If one is still missing, the next request fails.
async function createParents(path) {
  const names = path.split("/");
  for (let depth = 2; depth < names.length; depth++) {
    await fetch(`/dav${encode(names.slice(0, depth).join("/"))}`, { method: "MKCOL" });
  }
}

// Returns the etag of the version that the user has seen, and that this upload may replace.
async function baseOf(path, seen) {
  const history = await json("GET", `/versions${encode(path)}?before=${seen + 1}`);
  return history.find((version) => version.path === path && version.kind !== "kept")?.etag;
}

async function sendChunks({ path, file, base, bar, say, patiently }) {
  const chunks = [];
  for await (const chunk of cut(file)) {
    chunks.push({
      ...chunk,
      mark: bar.appendChild(element("i", { style: `flex-grow: ${chunk.content.size}` })),
    });
  }
  const hashes = chunks.map((chunk) => chunk.hash);
  const progress = () => {
    const sent = chunks.reduce((sum, chunk) => sum + (chunk.sent ?? 0), 0);
    return `${formatSize(sent)} of ${formatSize(file.size)} sent`;
  };
  // The server keeps chunks for a day after it was last asked for them, and a slow line can take longer.
  const keepAlive = setInterval(() => json("POST", "/missing", hashes).catch(() => {}), 600_000);
  const saved = await patiently(async () => {
    const missing = new Set(await json("POST", "/missing", hashes));
    const toSend = new Set(chunks.filter((chunk) => missing.delete(chunk.hash)));
    for (const chunk of chunks) if (!toSend.has(chunk)) chunk.mark.dataset.state ??= "known";
    await checkSpace([...toSend].reduce((sum, chunk) => sum + chunk.content.size, 0));

    await inParallel(toSend, (chunk) =>
      withConnection(async () => {
        const show = (bytes) => {
          chunk.sent = bytes;
          showProgress(chunk.mark, bytes / chunk.content.size);
          say(progress());
        };
        // Reading fails if the file has changed on the disk. During the request, that would look like an outage.
        await send(`/chunks/${chunk.hash}`, await chunk.content.arrayBuffer(), show);
        show(chunk.content.size);
        chunk.mark.dataset.state = "sent";
      }),
    );
    return json("PUT", `/files${encode(path)}`, {
      chunks: hashes,
      base,
      modified: file.lastModified,
    });
  }).finally(() => clearInterval(keepAlive));
  return saved.path === path
    ? progress()
    : `another device was faster: saved as ${nameOf(saved.path)}`;
}

// Fails before a file that cannot fit has used up the rest of the quota. A single chunk leaves nothing behind anyway.
async function checkSpace(bytes) {
  if (bytes <= CHUNKING.min) return;
  const { used, quota } = await json("GET", "/folders");
  if (used + bytes > quota)
    throw new Error(
      `This needs ${formatSize(bytes)}, but only ${formatSize(Math.max(0, quota - used))} are free.`,
    );
}

const showProgress = (mark, share) => mark.style.setProperty("--sent", `${100 * share}%`);

async function sendWhole({ path, file, base, bar, say, patiently }) {
  const mark = bar.appendChild(element("i", { style: "flex-grow: 1" }));
  const show = (bytes) => {
    showProgress(mark, bytes / file.size);
    say(`${formatSize(bytes)} of ${formatSize(file.size)} sent`);
  };
  const condition = base ? { "if-match": `"${base}"` } : { "if-none-match": "*" };
  const headers = { ...condition, "x-oc-mtime": Math.floor(file.lastModified / 1000) };
  await patiently(async () => {
    await createParents(path);
    await withConnection(() => send(`/dav${encode(path)}`, file, show, headers));
  });
  mark.dataset.state = "sent";
  return `${formatSize(file.size)} sent`;
}

// Returns pairs of a path and a file for a dropped file or folder. An empty folder has `null` as its file.
async function walk(entry, folder) {
  const path = `${folder}/${entry.name}`;
  if (entry.isFile) return [[path, await new Promise((...ends) => entry.file(...ends))]];
  const reader = entry.createReader();
  const found = [];
  for (let batch; (batch = await new Promise((...ends) => reader.readEntries(...ends))).length; ) {
    for (const child of batch) found.push(await walk(child, path));
  }
  return found.length ? found.flat() : [[path, null]];
}
