// Types into the page of `suggest`.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";
import { pictures } from "./site.mjs";

const [url] = process.argv.slice(2);
const { browser, page } = await open(url);
const options = page.locator("[role=option]");
const texts = () => options.allTextContents();
const shows = (text) =>
  page.waitForFunction(
    (text) => document.querySelector("[role=option]")?.textContent === text,
    text,
  );

// Popular searches come first, even before a letter is typed.
await shows("system design");
await page.locator("input[name=q]").pressSequentially("sytsem");
// The answers for the first letters begin with the same phrase, but mark less of it.
await page.waitForFunction(
  () => document.querySelector("[role=option] b")?.textContent === "system",
);
await shows("system design");
await pictures(page, "suggest");

// The answer for "wea" arrives after the one for "weath".
let release;
const late = new Promise((done) => {
  release = done;
});
await page.route("**/complete", async (route) => {
  if (route.request().postDataJSON().q === "wea") await late;
  await route.continue().catch(() => {});
});
await page.fill("input[name=q]", "wea");
await page.fill("input[name=q]", "weather tom");
await shows("weather tomorrow");
release();
await page.waitForTimeout(300);
assert.equal((await texts())[0], "weather tomorrow");

// The keyboard moves through the suggestions and back to what was typed.
await page.fill("input[name=q]", "symp");
await shows("symphony");
await page.keyboard.press("ArrowDown");
await page.keyboard.press("ArrowDown");
const second = (await texts())[1];
assert.equal(await page.inputValue("input[name=q]"), second);
await page.keyboard.press("ArrowUp");
await page.keyboard.press("ArrowUp");
assert.equal(await page.inputValue("input[name=q]"), "symp");
await page.keyboard.press("ArrowDown");
await page.keyboard.press("ArrowDown");
await page.unrouteAll();
const report = page.waitForRequest("**/search");
await page.keyboard.press("Enter");
await page.getByText(`You searched for “${second}”`).waitFor();
assert.equal((await report).postDataJSON().picked, true);
assert.equal(await page.inputValue("input[name=q]"), second);

// This browser has searched for it, so it comes first now.
await page.fill("input[name=q]", "sym");
await page.getByRole("option", { name: "symbol", exact: true }).waitFor();
await shows(second);
await browser.close();
console.log("passed");
