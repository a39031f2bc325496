// Opens the arcade, stops a system, and starts it again.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const [url, token] = process.argv.slice(2);
const { browser, page } = await open(url);
const arch = (name) => page.locator(`[data-id=${name}]`);
const shows = (name, part, text) => arch(name).locator(part).getByText(text).waitFor();
const press = (name) => page.getByRole("button", { name }).click();

// Without the token, the page only watches.
await press("Stop chat");
await page.getByRole("alert").getByText("need the token").waitFor();
await page.goto(`${url}#token=${token}`);
await shows("gateway", ".rate b", /^[1-9]/);
const names = await page
  .locator("article")
  .evaluateAll((all) => all.map((arch) => arch.dataset.id));
assert.equal(names.length, 10);

await press("Stop chat");
await shows("chat", ".rate b", "stopped");
await shows("chat", ".budget", /^0%/);
await shows("gateway", ".budget", "–");
assert.equal(await arch("gateway").locator(".wedge:not(.left)").count(), 0);
for (const name of names.filter((name) => !["gateway", "chat"].includes(name))) {
  await shows(name, ".rate b", /^[1-9]/);
  await shows(name, ".p99", /\d m?s/);
  await shows(name, ".budget", "100%");
}

// A stopped system shows a page that leads back.
await arch("chat").getByRole("link").click();
await page.getByRole("heading", { name: "Service Unavailable" }).waitFor();
await page.getByRole("link", { name: "arcade" }).click();

await press("Start chat");
await shows("chat", ".rate b", /^[1-9]/);

await page.setViewportSize({ width: 360, height: 740 });
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
await browser.close();
console.log("passed");
