// Calls the gateway from the pages of two other sites. Its CORS policy allows only the first site.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const [gateway, allowedSite, otherSite] = process.argv.slice(2);
const { browser, page } = await open(`${allowedSite}/text/html`);

const callFromPage = (key) =>
  page.evaluate(
    async ([url, key]) => {
      const response = await fetch(url, { method: "PUT", headers: { "X-Api-Key": key } });
      return [response.status, response.headers.get("content-encoding"), await response.text()];
    },
    [`${gateway}/text/plain`, key],
  );

assert.deepEqual(await callFromPage("ada-key"), [200, "gzip", "hello".repeat(1000)]);
assert.equal((await callFromPage("wrong"))[0], 401);
await page.goto(`${otherSite}/text/html`);
await assert.rejects(callFromPage("ada-key"), /Failed to fetch/);
await browser.close();
console.log("passed");
