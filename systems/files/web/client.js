// Requests to the server.

const encode = (path) => path.split("/").map(encodeURIComponent).join("/");

// Returns an error with the `status` and the `type` of a problem. A failure of the network is a `TypeError` instead.
function failure(status, body) {
  let problem = {};
  try {
    problem = JSON.parse(body);
  } catch {
    // WebDAV describes a lock in XML, and a proxy may send anything.
  }
  const fallback =
    status === 423 ? "A WebDAV client has locked this." : `The server has answered with ${status}.`;
  return Object.assign(new Error(problem.detail ?? fallback), { status, type: problem.type });
}

async function request(method, url, body, headers) {
  const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
  if (response.ok) return response;
  throw failure(response.status, await response.text());
}

const json = async (...parts) => (await request(...parts)).json();

// Lets at most `count` calls run, and the others wait in their order.
function concurrencyLimit(count) {
  const waiting = [];
  return async (work) => {
    if (count > 0) count--;
    else await new Promise((resolve) => waiting.push(resolve));
    try {
      return await work();
    } finally {
      if (waiting.length) waiting.shift()();
      else count++;
    }
  };
}

// For all files together. A browser has six connections, and on a slow line, more uploads would only finish later.
const withConnection = concurrencyLimit(3);

// Uploads a body, and reports the bytes that have left. `fetch` cannot do that.
const send = (url, body, onProgress, headers = {}) =>
  new Promise((resolve, reject) => {
    const upload = new XMLHttpRequest();
    upload.open("PUT", url);
    for (const header of Object.entries(headers)) upload.setRequestHeader(...header);
    upload.upload.onprogress = ({ loaded }) => onProgress(loaded);
    upload.onload = () =>
      upload.status < 300 ? resolve() : reject(failure(upload.status, upload.responseText));
    upload.onerror = () => reject(new TypeError("The connection has failed."));
    upload.send(body);
  });

// Repeats `work` while the network or the server is down.
async function persist(work, onWait) {
  for (let wait = 500; ; wait = Math.min(2 * wait, 8000)) {
    try {
      return await work();
    } catch (error) {
      const isTransient =
        error instanceof TypeError || [408, 429, 502, 503, 504].includes(error.status);
      if (!isTransient && !error.type?.endsWith("missing-chunks")) throw error;
      onWait(error);
      await pause(wait);
    }
  }
}

// Calls `work` for each item, four at a time. After an error, it begins nothing new.
async function inParallel(items, work) {
  const rest = [...items];
  const worker = async () => {
    while (rest.length)
      await work(rest.shift()).catch((error) => {
        rest.length = 0;
        throw error;
      });
  };
  const failed = (await Promise.allSettled([1, 2, 3, 4].map(worker))).find(
    (result) => result.status === "rejected",
  );
  if (failed) throw failed.reason;
}
