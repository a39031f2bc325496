// Uses the shortener as an office does: under a name, on plain HTTP. The node allows two new links per hour.
import assert from "node:assert/strict";
import { checkNonAsciiKeysAreRefused, named, pictures, site } from "./site.mjs";

const [url, key] = process.argv.slice(2);
const own = named(url, "links.test");
const { browser, page } = await site("");
const target = async (code) =>
  (await fetch(`${url}/${code}`, { redirect: "manual" })).headers.get("location");
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const lists = (text) => page.getByText(text, { exact: true }).waitFor();

// Another site can neither create links nor use up the limit of its visitor.
await page.goto("http://evil.test");
const body = JSON.stringify({ url: "https://evil.test/", alias: "evil" });
await page.evaluate(
  ([own, body]) => fetch(`${own}/shorten`, { method: "POST", mode: "no-cors", body }),
  [own, body],
);
assert.equal(await target("evil"), null);

await page.goto(own);
await page.fill("#url", "example.com/page");
await press("Shorten");
await press("Copy");
await page.press("#url", "Control+v");
assert.equal(await page.inputValue("#url"), await page.getAttribute("a.short", "href"));
await pictures(page, "home");
await press("Shorten");
await page.getByText("itself a short URL").waitFor();
await press("Shorten");
await page.getByText(/too many links. Try again in \d+ s/).waitFor();

await page.getByRole("link", { name: "team page" }).click();
await checkNonAsciiKeysAreRefused(page);
await page.fill("#key", "wrong");
await press("Sign in");
await lists("The key is wrong.");
await page.fill("#key", key);
await press("Sign in");
await press("New link");
await page.getByLabel("Long URL").fill("example.com/spring");
await page.getByLabel("Alias").fill("sale");
await page.getByLabel("Title").fill("Spring sale");
await page.getByLabel("Tags").fill("Campaign, newsletter");
await pictures(page, "edit");
let posts = 0;
page.on("request", (request) => (posts += request.method() === "POST"));
await page.getByRole("button", { name: "Save" }).evaluate((save) => {
  save.click();
  save.click();
});
await lists("2 links");
assert.equal(posts, 1, "requests after a double click");
await pictures(page, "team");

await press("campaign");
await lists("1 link");
await press("Edit");
await page.getByLabel("Long URL").fill("https://example.com/summer");
// Meanwhile, a colleague changes the title.
const headers = { "x-api-key": key, "content-type": "application/json" };
await fetch(`${url}/rest/v3/short-urls/sale`, {
  method: "PATCH",
  headers,
  body: JSON.stringify({ title: "Summer sale" }),
});
await press("Save");
await lists("Summer sale · https://example.com/summer");
assert.equal(await page.textContent("#links :focus"), "Edit");
assert.equal(await target("sale"), "https://example.com/summer");

page.on("dialog", (dialog) => dialog.accept());
await press("Edit");
await press("Delete");
await lists("0 links");
assert.equal(await target("sale"), null);
await press("Sign out");
await page.locator("#key").waitFor();
await browser.close();
console.log("passed");
