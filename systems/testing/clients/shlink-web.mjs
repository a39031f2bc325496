// Creates, edits, and deletes a link with the web interface of Shlink, which runs on another origin.
import assert from "node:assert/strict";
import { build } from "esbuild";
import { named, site } from "./site.mjs";

const [url, apiKey] = process.argv.slice(2);
const contents = `
  import { ShlinkApiClient } from "@shlinkio/shlink-js-sdk";
  import { FetchHttpClient } from "@shlinkio/shlink-js-sdk/fetch";
  import { ShlinkWebComponent } from "@shlinkio/shlink-web-component";
  import { createElement } from "react";
  import { createRoot } from "react-dom/client";
  const apiClient = new ShlinkApiClient(new FetchHttpClient(), ${JSON.stringify({ baseUrl: named(url, "links.test"), apiKey })});
  const { version } = await apiClient.health();
  createRoot(document.querySelector("div")).render(createElement(ShlinkWebComponent, { apiClient, serverVersion: version }));`;
const { outputFiles } = await build({
  stdin: { contents, resolveDir: "." },
  bundle: true,
  minify: true,
  format: "esm",
  write: false,
  loader: { ".css": "empty", ".png": "dataurl" },
});
const { browser, page } = await site(
  `<div></div><script type="module">${outputFiles[0].text}</script>`,
);
const refused = [];
page.on(
  "response",
  (response) =>
    response.ok() || response.url().endsWith("mercure-info") || refused.push(response.url()),
);
const visit = () => fetch(`${url}/sale`, { redirect: "manual" });
const go = (name) => page.getByRole("link", { name }).first().click();
async function menu(name) {
  await go("List short URLs");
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
assert.equal((await visit()).headers.get("location"), "https://example.com/first");

await menu("Edit short URL");
await page.getByPlaceholder("URL to be shortened").fill("https://example.com/second");
await page.getByRole("button", { name: "Save" }).click();
await page.getByText("Short URL properly edited").waitFor();
assert.equal((await visit()).headers.get("location"), "https://example.com/second");

while (!(await (await fetch(`${url}/sale.json`)).json()).clicks.total)
  await page.waitForTimeout(200);
await menu("Visit stats");
await page.getByText("Visits over time").waitFor();
await page.goto("http://shop.test/manage-tags");
await page.getByRole("row", { name: /spring/ }).waitFor();
await go("Manage domains");
await page.getByRole("row", { name: /links\.test/ }).waitFor();
await go("Overview");
await page.getByRole("row", { name: /sale/ }).waitFor();

await menu("Delete short URL");
await page.getByRole("dialog").getByRole("textbox").fill("delete");
const deleted = page.waitForResponse((response) => response.request().method() === "DELETE");
await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
await deleted;
assert.equal((await visit()).status, 404);
assert.deepEqual(refused, []);
await browser.close();
console.log("passed");
