// Uses the shortener as an office would: under a host name, and over plain HTTP. The server allows
// two new links per hour.
import assert from "node:assert/strict";
import {
  checkNonAsciiKeysAreRefused,
  withHostName,
  saveScreenshots,
  openWithTestSites,
} from "./site.mjs";

const [url, key] = process.argv.slice(2);
const shortenerUrl = withHostName(url, "links.test");
const { browser, page } = await openWithTestSites("");
const redirectTargetOf = async (code) =>
  (await fetch(`${url}/${code}`, { redirect: "manual" })).headers.get("location");
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const waitForText = (text) => page.getByText(text, { exact: true }).waitFor();

// A page on another site can neither create links nor use up its visitor's rate limit.
await page.goto("http://evil.test");
const body = JSON.stringify({ url: "https://evil.test/", alias: "evil" });
await page.evaluate(
  ([shortenerUrl, body]) =>
    fetch(`${shortenerUrl}/shorten`, { method: "POST", mode: "no-cors", body }),
  [shortenerUrl, body],
);
assert.equal(await redirectTargetOf("evil"), null);

await page.goto(shortenerUrl);
await page.fill("#url", "example.com/page");
await press("Shorten");
await press("Copy");
await page.press("#url", "Control+v");
assert.equal(await page.inputValue("#url"), await page.getAttribute("a.short", "href"));
await saveScreenshots(page, "home");
await press("Shorten");
await page.getByText("itself a short URL").waitFor();
await press("Shorten");
await page.getByText(/too many links. Try again in \d+ s/).waitFor();

await page.getByRole("link", { name: "team page" }).click();
await checkNonAsciiKeysAreRefused(page);
await page.fill("#key", "wrong");
await press("Sign in");
await waitForText("The key is wrong.");
await page.fill("#key", key);
await press("Sign in");
await press("New link");
await page.getByLabel("Long URL").fill("example.com/spring");
await page.getByLabel("Alias").fill("sale");
await page.getByLabel("Title").fill("Spring sale");
await page.getByLabel("Tags").fill("Campaign, newsletter");
await saveScreenshots(page, "edit");

// A double click on "Save" must create only one link.
let posts = 0;
page.on("request", (request) => {
  if (request.method() === "POST") posts++;
});
await page.getByRole("button", { name: "Save" }).evaluate((save) => {
  save.click();
  save.click();
});
await waitForText("2 links");
assert.equal(posts, 1, "requests after a double click");
await saveScreenshots(page, "team");

await press("campaign");
await waitForText("1 link");
await press("Edit");
await page.getByLabel("Long URL").fill("https://example.com/summer");
// While the form is open, a colleague changes the title. Saving the form must not undo that.
const headers = { "x-api-key": key, "content-type": "application/json" };
await fetch(`${url}/rest/v3/short-urls/sale`, {
  method: "PATCH",
  headers,
  body: JSON.stringify({ title: "Summer sale" }),
});
await press("Save");
await waitForText("Summer sale · https://example.com/summer");
assert.equal(await page.textContent("#links :focus"), "Edit");
assert.equal(await redirectTargetOf("sale"), "https://example.com/summer");

page.on("dialog", (dialog) => dialog.accept());
await press("Edit");
await press("Delete");
await waitForText("0 links");
assert.equal(await redirectTargetOf("sale"), null);
await press("Sign out");
await page.locator("#key").waitFor();
await browser.close();
console.log("passed");
