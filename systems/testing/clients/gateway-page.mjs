// Asks the dashboard of a gateway with 40 upstreams why things fail, on a desktop and on a phone.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { open } from "./browser.mjs";

const [url, token, gateway, config] = process.argv.slice(2);
const { browser, page } = await open(`${url}/#token=wrong`);
// On a busy machine, the browser can get no CPU time for long.
page.setDefaultTimeout(120_000);
const get = (id) => fetch(`${gateway}/orders/1`, { headers: { "x-request-id": id } });
for (const id of ["first", "second"]) await get(id);
const dialog = page.getByRole("dialog");
const dead = page.locator("[data-id=orders-0]");

await dead.getByText(/GET \/healthz → .*refused/).waitFor();
assert.equal(
  await page.locator(".upstream:visible").count(),
  1,
  "only servers in trouble have a line",
);
// The page only shows the refusals of the last minute.
await get("third");
await page.locator("#refused li", { hasText: "127.0.0.1" }).getByText("rate limited").waitFor();

await page.getByRole("button", { name: "drain orders-0" }).click();
await dialog.getByText("The token is wrong").waitFor();
await page.keyboard.press("Escape");
page.once("dialog", (prompt) => prompt.accept(token));
await page.locator("#errors").getByRole("button", { name: "first" }).dispatchEvent("click");
await dialog
  .getByText(/orders-0, .* ms: .*refused/)
  .first()
  .waitFor();
await page.keyboard.press("Escape");
await page.getByLabel("Id of a request").fill("second");
await page.keyboard.press("Enter");
await dialog.getByText("429 (rate limited)").waitFor();
await dialog.getByText("default, 0 left").waitFor();
await page.keyboard.press("Escape");

// A server that passes its health checks but fails its requests has a line, too. Failures are only shown for 10 s.
const fail = () => fetch(`${gateway}/carts`);
const failures = setInterval(fail, 8000);
await fail();
await page
  .locator("[data-id=carts-1][data-state=healthy]")
  .getByText(/^(\d) of \1 failed/)
  .waitFor();
clearInterval(failures);

assert.ok((await page.evaluate(() => document.body.scrollHeight)) < 1300);
await page.setViewportSize({ width: 360, height: 740 });
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);

writeFileSync(config, readFileSync(config, "utf8").replace("orders-0", "orders-new"));
await fetch(`${url}/reload`, { method: "POST", headers: { authorization: `Bearer ${token}` } });
await dead.waitFor({ state: "detached" });
await page.getByText(/· reloaded \d/).waitFor();

// An address with another token replaces the token of the open page. The theme survives that reload.
await page.click("#theme");
await Promise.all([page.waitForEvent("load"), page.evaluate(() => (location.hash = "token=new"))]);
const [command] = await Promise.all([
  page.waitForRequest("**/drain"),
  page.getByRole("button", { name: "drain orders-new" }).click(),
]);
assert.equal(command.headers().authorization, "Bearer new");
assert.equal(await page.getAttribute("html", "data-theme"), "dark");
await browser.close();
console.log("passed");
