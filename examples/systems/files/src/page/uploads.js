// Uploads files, and shows which of their chunks the server had already.

let queue = Promise.resolve(), unfinished = 0;
addEventListener("beforeunload", event => unfinished && event.preventDefault());

// Uploads pairs of a path and a file. `seen` is the newest version that the page showed at the drop.
function enqueue(files, seen) {
  unfinished += files.length;
  queue = queue.then(() => inParallel(files, ([path, file]) => upload(path, file, seen).finally(() => unfinished--)));
}

async function upload(path, file, seen) {
  const status = element("small", {}, "reading"), bar = element("div", { className: "chunks" });
  const title = element("span", { className: "grow" }, path.slice(1));
  const row = element("li", {}, element("div", { className: "row" }, title, status), bar);
  find("#uploads").hidden = false;
  find("#uploads ul").prepend(row);
  find("#uploads li.done:nth-child(n + 200)")?.remove();
  const say = text => status.textContent = text;
  const patiently = work => persist(work, error => {
    say(error.status ? `${error.message} Trying again.` : "waiting for the connection");
  });
  try {
    const base = await patiently(() => baseOf(path, seen));
    // Without HTTPS or localhost, browsers offer no SHA-256.
    say(await (crypto.subtle ? sendChunks : sendWhole)({ path, file, base, bar, say, patiently }));
    row.className = "done";
  } catch (error) {
    say(error.message);
    row.className = "failed";
  }
}

// Returns the etag of the version that the person has seen, and that this upload may replace.
async function baseOf(path, seen) {
  const history = await json("GET", `/versions${encode(path)}?before=${seen + 1}`);
  return history.find(version => version.path === path && version.kind !== "kept")?.etag;
}

async function sendChunks({ path, file, base, bar, say, patiently }) {
  const chunks = [];
  for await (const chunk of cut(file)) {
    chunks.push({ ...chunk, mark: bar.appendChild(element("i", { style: `flex-grow: ${chunk.content.size}` })) });
  }
  const hashes = chunks.map(chunk => chunk.hash);
  let sent = 0;
  const progress = () => `${formatSize(sent)} of ${formatSize(file.size)} sent`;
  const saved = await patiently(async () => {
    const missing = new Set(await json("POST", "/missing", hashes));
    const toSend = new Set(chunks.filter(chunk => missing.delete(chunk.hash)));
    for (const chunk of chunks) if (!toSend.has(chunk)) chunk.mark.dataset.state ??= "known";
    await inParallel(toSend, async ({ hash, content, mark }) => {
      // Reading fails if the file has changed on the disk. Within `fetch`, that would look like an outage.
      await request("PUT", `/chunks/${hash}`, new Blob([await content.arrayBuffer()]));
      sent += content.size;
      mark.dataset.state = "sent";
      say(progress());
    });
    return json("PUT", `/files${encode(path)}`, { chunks: hashes, base, modified: Math.max(0, file.lastModified) });
  });
  return saved.path === path ? progress() : `another device was faster: saved as ${nameOf(saved.path)}`;
}

async function sendWhole({ path, file, base, bar, say, patiently }) {
  say("sending the whole file");
  const names = path.split("/"), condition = base ? { "if-match": `"${base}"` } : { "if-none-match": "*" };
  await patiently(async () => {
    for (let depth = 2; depth < names.length; depth++) {
      await fetch(`/dav${encode(names.slice(0, depth).join("/"))}`, { method: "MKCOL" });
    }
    await request("PUT", `/dav${encode(path)}`, file, condition);
  });
  bar.append(element("i", { style: "flex-grow: 1" }));
  bar.firstChild.dataset.state = "sent";
  return `${formatSize(file.size)} sent`;
}

// Returns pairs of a path and a file for a dropped file or folder.
async function walk(entry, folder) {
  const path = `${folder}/${entry.name}`;
  if (entry.isFile) return [[path, await new Promise((...ends) => entry.file(...ends))]];
  const reader = entry.createReader(), found = [];
  for (let batch; (batch = await new Promise((...ends) => reader.readEntries(...ends))).length;) {
    for (const child of batch) found.push(await walk(child, path));
  }
  return found.flat();
}
