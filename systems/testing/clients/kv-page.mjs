// Kills a node on the page of the key-value store, finds a key, and starts the node again.
import assert from "node:assert/strict";
import Redis from "ioredis";
import { open } from "./browser.mjs";

const [url, picture] = process.argv.slice(2);
const { browser, page } = await open(url);
const state = (index) => page.locator("#nodes tr").nth(index).locator(".state");
const button = (index, name) => page.locator("#nodes tr").nth(index).getByRole("button", { name });
await state(4).getByText("up").waitFor();
await page.locator("#ring path").nth(100).waitFor({ state: "attached" });

await page.fill("#key", "greeting");
await page.click("#find button");
await page.getByText("“hello”").first().waitFor();
assert.equal(await page.locator("#holders p").count(), 3);
if (picture) await page.screenshot({ path: `${picture}/ring.png` });

await button(2, "kill -9").click();
await state(2).getByText("killed").waitFor();
assert.equal(await page.textContent("#nodes :focus"), "start");
await button(3, "kill -9").click();
await state(3).getByText("killed").waitFor();

// The page shows a failed command, and names the nodes as the error does.
const redis = new Redis(Number(await page.textContent("#port")), "127.0.0.1");
await assert.rejects(redis.scan(0), /UNAVAILABLE/);
redis.disconnect();
const address = await page.locator("#nodes tr").nth(2).locator("td").first().textContent();
await page
  .locator("#warnings")
  .getByText(new RegExp(`last error: UNAVAILABLE.*${address}`))
  .waitFor();
assert.equal(await page.textContent("#nodes .error"), "1");
if (picture) await page.screenshot({ path: `${picture}/killed.png` });

await button(2, "start").click();
await state(2).getByText("up").waitFor();
await page.setViewportSize({ width: 390, height: 800 });
if (picture) await page.screenshot({ path: `${picture}/phone.png`, fullPage: true });
assert.ok(
  await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
  "too wide for a phone",
);

// This page has not cut the network, but an earlier one may have.
const [repair] = await Promise.all([
  page.waitForResponse("**/actions"),
  page.getByText("Repair the network").click(),
]);
assert.deepEqual(repair.request().postDataJSON(), { partition: [] });
await browser.close();
console.log("passed");
