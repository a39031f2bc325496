// A small client of tus, and the list of videos that are not published yet.
const CHUNK = 8 << 20;
const STEPS = {
  fetch: "Fetching",
  probe: "Examining",
  transcode: "Transcoding",
  store: "Storing",
  publish: "Publishing",
  announce: "Publishing",
};
const sending = new Set();
const fetchUnfinished = inOrder();
let unfinished = [];
let nextLook;
let queue = Promise.resolve();

// Returns a header of the response. tus has no bodies, which are all that `fetchJson` returns.
async function tus(method, path, header, { headers, body } = {}) {
  const response = await fetch(path, {
    method,
    body,
    headers: { "tus-resumable": "1.0.0", ...headers },
  });
  if (response.ok) return response.headers.get(header);
  const problem = await response.json().catch(() => ({}));
  throw Object.assign(new Error(problem.detail ?? response.statusText), {
    status: response.status,
  });
}

async function startUpload(file) {
  // The same file continues its upload, also after a reload of the page.
  const key = JSON.stringify([me.name, file.name, file.size, file.lastModified]);
  let id = unfinished.find(
    ({ id, state }) => state === "uploading" && id === localStorage.getItem(key),
  )?.id;
  if (!id) {
    if (file.size === 0) throw new Error(`${file.name} is empty.`);
    const title = btoa(
      String.fromCharCode(...new TextEncoder().encode(file.name.replace(/(?<=.)\.\w+$/, ""))),
    );
    const headers = { "upload-length": file.size, "upload-metadata": `title ${title}` };
    id = (await tus("POST", "/uploads", "location", { headers })).split("/").pop();
    localStorage.setItem(key, id);
  }
  if (sending.has(id)) return;
  sending.add(id);
  queue = queue
    .then(() => send(file, id))
    .then(() => localStorage.removeItem(key), explain)
    .then(() => {
      sending.delete(id);
      showUnfinished();
    });
  await showUnfinished();
}

async function send(file, id) {
  const offsetAfter = async (method, options) =>
    Number(await tus(method, `/uploads/${id}`, "upload-offset", options));
  for (let offset; offset !== file.size; ) {
    try {
      offset ??= await offsetAfter("HEAD");
      // Tells a file that has been moved or changed from a broken connection.
      const body = await file
        .slice(offset, offset + CHUNK)
        .arrayBuffer()
        .catch((error) => {
          throw { message: error.message, status: 400 };
        });
      offset = await offsetAfter("PATCH", {
        body,
        headers: { "upload-offset": offset, "content-type": "application/offset+octet-stream" },
      });
    } catch (error) {
      if (error.status === 404) return;
      if (error.status < 500 && ![408, 409, 423, 429].includes(error.status)) throw error;
      offset = undefined;
      await pause(2000);
    }
  }
}

function progress({ id, state, error, upload, steps }) {
  const step = steps?.at(-1);
  if (state === "failed") return [error];
  if (state === "uploading")
    return [
      sending.has(id) ? "Uploading" : "Paused. Choose the file again to continue.",
      (100 * upload.offset) / upload.length,
    ];
  return step ? [STEPS[step.step], step.percent] : ["Waiting for its turn", 0];
}

function unfinishedItem(entry) {
  const [text, percent] = progress(entry);
  const hasFailed = entry.state === "failed";
  const button = (name, method, path) =>
    element(
      "button",
      { onclick: action(() => fetchJson(path, { method }).then(showUnfinished)) },
      name,
    );
  return element(
    "li",
    { className: "card" },
    element("strong", {}, entry.title),
    hasFailed
      ? element("p", { className: "error" }, text)
      : element("progress", { max: 100, value: percent }),
    element(
      "div",
      { className: "row" },
      element("small", { className: "grow" }, hasFailed ? "" : text),
      entry.can_retry ? button("Try again", "POST", `/videos/${entry.id}/retry`) : "",
      button(hasFailed ? "Delete" : "Cancel", "DELETE", `/videos/${entry.id}`),
    ),
  );
}

// Looks again each second, but only while something is on its way.
async function showUnfinished() {
  const answer = await fetchUnfinished("/unfinished").catch(() => {});
  const before = unfinished;
  unfinished = answer ?? before;
  const items = unfinished.map((entry) => withKey(entry.id, unfinishedItem(entry)));
  if (items.map((item) => item.outerHTML).join("") !== $("unfinished").innerHTML)
    replaceRows($("unfinished"), items);
  if (before.some(({ id }) => !unfinished.some((entry) => entry.id === id)))
    showVideos().catch(explain);
  if (status.needs_ffmpeg) Object.assign(status, await fetchJson("/status").catch(() => ({})));
  $("needs-ffmpeg").hidden = !status.needs_ffmpeg;
  clearTimeout(nextLook);
  const isMoving = ({ id, state }) =>
    state === "uploading" ? sending.has(id) : state !== "failed";
  if (!answer || unfinished.some(isMoving)) nextLook = setTimeout(showUnfinished, 1000);
}

$("needs-ffmpeg").hidden = !status.needs_ffmpeg;
$("file").onchange = action(async () => {
  const files = [...$("file").files];
  $("file").value = "";
  for (const file of files) await startUpload(file).catch(explain);
});
addEventListener("beforeunload", (event) => sending.size > 0 && event.preventDefault());
