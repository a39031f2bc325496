// Adds the two lines of the README to a shop, and moderates what its visitors search for. The node allows
// `http://shop.test`, and publishes a phrase after two users.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { once } from "node:events";
import { checkNonAsciiKeysAreRefused, pictures, site } from "./site.mjs";

const [url, key] = process.argv.slice(2);
// Through this proxy, each request comes from another address, like those of a phone on a journey.
let requests = 0;
const proxy = createServer((from, to) => {
  const headers = { ...from.headers, "x-forwarded-for": `10.0.0.${++requests}` };
  from.pipe(
    request(url + from.url, { method: from.method, headers }, (answer) => {
      if (from.url === "/search") proxy.emit("searched", answer.statusCode);
      answer.pipe(to.writeHead(answer.statusCode, answer.headers));
    }),
  );
});
await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
const own = `http://search.test:${proxy.address().port}`;
const lines = readFileSync("../../suggest/README.md", "utf8").match(/```html\n(.*?)```/s)[1];
const { browser, page } = await site(
  `<h1>Shop</h1><form>${lines.replace("http://127.0.0.1:7200", own)}</form><p>Offers`,
);
const suggested = async () => (await (await fetch(`${url}/suggest?q=quokka`)).json())[1];
async function search(text) {
  await page.fill("input", text);
  const searched = once(proxy, "searched", { signal: AbortSignal.timeout(30_000) });
  const [[status]] = await Promise.all([
    searched,
    page.waitForEvent("load"),
    page.press("input", "Enter"),
  ]);
  return status;
}

await page.goto("http://shop.test");
await page.fill("input", "sytsem");
await page.getByRole("option", { name: "system design primer" }).waitFor();
await pictures(page, "shop");
await Promise.all([
  once(proxy, "searched"),
  page.getByRole("option", { name: "system design primer" }).click(),
]);
await page.waitForURL("**/?q=system+design+primer");

// One browser with many addresses is one user.
for (let day = 0; day < 3; day++) assert.equal(await search("quokka blood test"), 204);
assert.deepEqual(await suggested(), []);

// A site that is not allowed does not count, whichever way it tries.
await page.goto("http://evil.test");
assert.equal(await search("quokka blood test"), 403);
await page.evaluate(
  (own) =>
    fetch(`${own}/search?q=quokka+blood+test`, {
      mode: "no-cors",
      referrerPolicy: "no-referrer",
    }).catch(() => {}),
  own,
);
assert.deepEqual(await suggested(), []);

await page.goto(own);
await search("quokka blood test");
const user = await page.textContent("#user");
await page.goto(`${own}/moderation`);
page.on("dialog", (dialog) => dialog.accept());
await checkNonAsciiKeysAreRefused(page);
for (const attempt of ["wrong", key]) {
  await page.fill("#key", attempt);
  await page.press("#key", "Enter");
  await page.getByText(attempt === key ? "The latest phrases" : "The key is wrong.").waitFor();
}
await page.getByRole("row", { name: /quokka blood test/ }).waitFor();
await pictures(page, "moderation");
await page
  .getByRole("row", { name: /primer/ })
  .getByRole("button", { name: "Block" })
  .click();
await page.getByText("Blocked.", { exact: true }).waitFor();
assert.equal(await page.getByRole("row").count(), 1);
await page.getByLabel("Id or IP address").fill(user);
await page.getByRole("button", { name: "Erase all searches" }).click();
await page.getByText("Erased.").waitFor();
assert.deepEqual(await suggested(), []);
await browser.close();
console.log("passed");
