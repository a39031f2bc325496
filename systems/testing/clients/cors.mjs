// Calls the gateway from the pages of two other sites, of which it allows one.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const [gateway, site, stranger] = process.argv.slice(2);
const { browser, page } = await open(`${site}/text/html`);
const call = (key) =>
  page.evaluate(
    async ([url, key]) => {
      const response = await fetch(url, { method: "PUT", headers: { "X-Api-Key": key } });
      return [response.status, response.headers.get("content-encoding"), await response.text()];
    },
    [`${gateway}/text/plain`, key],
  );

assert.deepEqual(await call("ada-key"), [200, "gzip", "hello".repeat(1000)]);
assert.equal((await call("wrong"))[0], 401);
await page.goto(`${stranger}/text/html`);
await assert.rejects(call("ada-key"), /Failed to fetch/);
await browser.close();
console.log("passed");
