// Uses the page of examples/browser in headless Chromium.
//
//   node browser.mjs CHROMIUM SITE_DIRECTORY SCREENSHOT
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { chromium } from "playwright-core";

const [executablePath, site, screenshot] = process.argv.slice(2);
const types = { ".html": "text/html", ".js": "text/javascript", ".wasm": "application/wasm" };

// The server records when the page requests an element's details, and fails the next `failuresLeft`
// of these requests.
let requests = [];
let failuresLeft = 0;
const server = createServer(async (request, response) => {
  const path = request.url === "/" ? "/index.html" : request.url;
  if (path.endsWith(".txt")) {
    requests.push(performance.now());
    if (failuresLeft-- > 0) return response.writeHead(503).end();
  }
  const headers = {
    "content-type": types[extname(path)] ?? "text/plain",
    "cache-control": "no-store",
  };
  response.writeHead(200, headers).end(await readFile(join(site, path)));
}).listen(0, "127.0.0.1");
await once(server, "listening");

const browser = await chromium.launch({
  executablePath,
  args: ["--disable-background-networking"],
});
const page = await browser.newPage({ viewport: { width: 640, height: 320 } });
const errors = [];
page.on("pageerror", (error) => errors.push(error.message));
page.on("console", (message) => {
  if (message.type() === "error") errors.push(message.text());
});

// Searches for a text, and returns the suggestions. It reloads the page first, so that the page's
// cache is empty and its rate limit is unused.
async function search(text, failures = 0) {
  await page.goto(`http://127.0.0.1:${server.address().port}/`);
  await page.getByRole("button", { name: "Hydrogen" }).waitFor();
  await page.getByLabel("Name").fill(text);
  requests = [];
  failuresLeft = failures;
  return page.getByRole("button").allTextContents();
}

async function choose(name, expected = `${name} has atomic number`) {
  await page.getByRole("button", { name }).click();
  await page.getByText(expected).waitFor();
}

try {
  console.log("a typo is corrected, and the second choice comes from the cache");
  assert.deepEqual(await search("oxigen"), ["Oxygen"]);
  await choose("Oxygen");
  await choose("Oxygen");
  assert.equal(requests.length, 1);

  console.log("after a burst of three, requests go out at two per second");
  const names = await search("c");
  assert.deepEqual(names, ["Carbon", "Chlorine", "Calcium", "Chromium", "Cobalt"]);
  const start = performance.now();
  for (const name of names) await choose(name);
  assert.ok(requests[4] - start >= 990, `${requests[4] - start} ms`);
  await page.screenshot({ path: screenshot });
  assert.deepEqual(errors, []);

  console.log("two failures are retried, and the third is shown");
  await search("iron", 2);
  await choose("Iron");
  assert.equal(requests.length, 3);
  await search("iron", 100);
  await choose("Iron", /Could not load Iron/);
  assert.equal(requests.length, 3);
  // Chromium itself logs each response with status 503.
  assert.deepEqual(
    errors.filter((error) => !error.includes("status of 503")),
    [],
  );
} catch (failure) {
  console.error("errors in the console:", errors);
  throw failure;
} finally {
  await browser.close();
  server.close();
}
