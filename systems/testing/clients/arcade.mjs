// Opens the arcade, stops a system, and starts it again.
import assert from "node:assert/strict";
import { contentWidth, open } from "./browser.mjs";

const [url, token] = process.argv.slice(2);
const { browser, page } = await open(url);
const arch = (name) => page.locator(`[data-id=${name}]`);
const waitForArchText = (name, part, text) => arch(name).locator(part).getByText(text).waitFor();
const press = (name) => page.getByRole("button", { name }).click();

// Without the operator's token, the page shows the systems, but cannot stop them.
await press("Stop chat");
await page.getByRole("alert").getByText("need the token").waitFor();
await page.goto(`${url}#token=${token}`);
await waitForArchText("gateway", ".rate b", /^[1-9]/);
const names = await page
  .locator("article")
  .evaluateAll((arches) => arches.map((arch) => arch.dataset.id));
assert.equal(names.length, 10);

// A stopped system uses up its error budget, while the other systems keep serving requests.
await press("Stop chat");
await waitForArchText("chat", ".rate b", "stopped");
await waitForArchText("chat", ".budget", /^0%/);
await waitForArchText("gateway", ".budget", "–");
assert.equal(await arch("gateway").locator(".wedge:not(.left)").count(), 0);
for (const name of names.filter((name) => !["gateway", "chat"].includes(name))) {
  await waitForArchText(name, ".rate b", /^[1-9]/);
  await waitForArchText(name, ".p99", /\d m?s/);
  await waitForArchText(name, ".budget", "100%");
}

// Opening a stopped system shows an error page with a link back to the arcade.
await arch("chat").getByRole("link").click();
await page.getByRole("heading", { name: "Service Unavailable" }).waitFor();
await page.getByRole("link", { name: "arcade" }).click();

await press("Start chat");
await waitForArchText("chat", ".rate b", /^[1-9]/);

await page.setViewportSize({ width: 360, height: 740 });
assert.equal(await contentWidth(page), 360);
await browser.close();
console.log("passed");
