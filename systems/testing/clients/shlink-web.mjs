// Creates, edits, and deletes a link with Shlink's web interface, which runs on another origin.
import assert from "node:assert/strict";
import { build } from "esbuild";
import { withHostName, openWithTestSites } from "./site.mjs";
import { waitUntil } from "./wait.mjs";

const [url, apiKey] = process.argv.slice(2);
const server = { baseUrl: withHostName(url, "links.test"), apiKey };

// Shlink's interface is a React component, so bundle it into a script that a page can run.
const contents = `
  import { ShlinkApiClient } from "@shlinkio/shlink-js-sdk";
  import { FetchHttpClient } from "@shlinkio/shlink-js-sdk/fetch";
  import { ShlinkWebComponent } from "@shlinkio/shlink-web-component";
  import { createElement } from "react";
  import { createRoot } from "react-dom/client";
  const apiClient = new ShlinkApiClient(new FetchHttpClient(), ${JSON.stringify(server)});
  const { version } = await apiClient.health();
  const component = createElement(ShlinkWebComponent, { apiClient, serverVersion: version });
  createRoot(document.querySelector("div")).render(component);`;
const { outputFiles } = await build({
  stdin: { contents, resolveDir: "." },
  bundle: true,
  minify: true,
  format: "esm",
  write: false,
  loader: { ".css": "empty", ".png": "dataurl" },
});
const { browser, page } = await openWithTestSites(
  `<div></div><script type="module">${outputFiles[0].text}</script>`,
);

// All requests must succeed, except for the one about Mercure, which the shortener does not offer.
const failedUrls = [];
page.on("response", (response) => {
  if (!response.ok() && !response.url().endsWith("mercure-info")) failedUrls.push(response.url());
});

const visitShortUrl = () => fetch(`${url}/sale`, { redirect: "manual" });
const followLink = (name) => page.getByRole("link", { name }).first().click();
async function chooseFromLinkMenu(name) {
  // After a click on a link, we could find the previous page's row, which is about to vanish.
  await page.goto("http://shop.test/list-short-urls/1");
  await page.getByRole("row", { name: /sale/ }).getByRole("button", { name: "Options" }).click();
  await page.getByRole("menuitem", { name }).click();
}

await page.goto("http://shop.test/create-short-url");
await page.getByPlaceholder("URL to be shortened").fill("https://example.com/first");
await page.getByPlaceholder("Custom slug").fill("sale");
await page.getByPlaceholder("Add tags to the URL").fill("spring");
await page.getByRole("option", { name: /spring/ }).click();
await page.getByRole("button", { name: "Save" }).click();
await page.getByText("Great!").waitFor();
assert.equal((await visitShortUrl()).headers.get("location"), "https://example.com/first");

await chooseFromLinkMenu("Edit short URL");
await page.getByPlaceholder("URL to be shortened").fill("https://example.com/second");
await page.getByRole("button", { name: "Save" }).click();
await page.getByText("Short URL properly edited").waitFor();
assert.equal((await visitShortUrl()).headers.get("location"), "https://example.com/second");

async function hasCountedClicks() {
  const response = await fetch(`${url}/sale.json`);
  const { clicks } = await response.json();
  return clicks.total > 0;
}

await waitUntil("a click is counted", hasCountedClicks, { intervalMs: 200 });
await chooseFromLinkMenu("Visit stats");
await page.getByText("Visits over time").waitFor();
await page.goto("http://shop.test/manage-tags");
await page.getByRole("row", { name: /spring/ }).waitFor();
await followLink("Manage domains");
await page.getByRole("row", { name: /links\.test/ }).waitFor();
await followLink("Overview");
await page.getByRole("row", { name: /sale/ }).waitFor();

await chooseFromLinkMenu("Delete short URL");
await page.getByRole("dialog").getByRole("textbox").fill("delete");
const deleted = page.waitForResponse((response) => response.request().method() === "DELETE");
await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
await deleted;
assert.equal((await visitShortUrl()).status, 404);
assert.deepEqual(failedUrls, []);
await browser.close();
console.log("passed");
