// Requests to the server.

const encode = path => path.split("/").map(encodeURIComponent).join("/");

// Returns the response. An error has the `status` and the `type` of the problem, unless the network has failed.
async function request(method, url, body, headers) {
  const response = await fetch(url, { method, headers, body: body instanceof Blob ? body : JSON.stringify(body) });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  const error = new Error(problem.detail ?? `The server has answered with ${response.status}.`);
  throw Object.assign(error, { status: response.status, type: problem.type });
}

const json = async (...parts) => (await request(...parts)).json();

// Repeats `work` while the network or the server is down.
async function persist(work, onWait) {
  for (let wait = 500; ; wait = Math.min(2 * wait, 8000)) {
    try {
      return await work();
    } catch (error) {
      const isTransient = error instanceof TypeError || [408, 429, 502, 503, 504].includes(error.status);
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
    while (rest.length) await work(rest.shift()).catch(error => { rest.length = 0; throw error; });
  };
  const failed = (await Promise.allSettled([1, 2, 3, 4].map(worker))).find(result => result.status === "rejected");
  if (failed) throw failed.reason;
}
