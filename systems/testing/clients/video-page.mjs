// Uploads good and bad files on the page, and then searches, likes, comments, subscribes, and deletes.
// In the end, another site uploads too.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { open } from "./browser.mjs";
import { until } from "./video.mjs";

const [url, path] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(90_000);
const button = (name) => page.getByRole("button", { name, exact: true });

// A guest's like asks for the password, and then counts.
await button("Sign in").waitFor();
await page.getByLabel("Comment").fill("<b>Sharp</b> colors");
await button("Like · 0").click();
await page.getByLabel("Name").fill("bob");
await page.getByLabel("Password").fill("secret");
// The page asks for the video again while it sends the like. A late answer must not hide the like.
const unliked = await (await fetch(new URL("/videos/sample", url))).json();
await page.route(
  "**/videos/sample",
  (route) => setTimeout(() => route.fulfill({ json: unliked }), 500),
  { times: 1 },
);
const lateAnswer = page.waitForResponse(
  async (response) =>
    response.url().endsWith("/videos/sample") && (await response.json()).likes === 0,
);
await page.keyboard.press("Enter");
await lateAnswer;
await button("Like · 1").waitFor();
await page.locator("#subscribe").click();
await page.locator("#subscribe[aria-pressed=true]").waitFor();
await button("Send").click();
await page.getByText("<b>Sharp</b> colors").waitFor();

// The first part gets lost on its way.
await page.route("**/uploads/*", (route) => route.abort(), { times: 2 });
const clip = readFileSync(path);
const files = {
  "My cat.mp4": clip,
  "Half.mp4": clip.subarray(0, clip.length / 2),
  "Letter.txt": Buffer.from("Dear Ada"),
};
await page
  .locator("#file")
  .setInputFiles(
    Object.entries(files).map(([name, buffer]) => ({ name, buffer, mimeType: "video/mp4" })),
  );
await page.locator("#unfinished li", { hasText: "Half" }).getByText("ends too early").waitFor();
await page.locator("#unfinished li", { hasText: "Letter" }).getByText("is not a video").waitFor();
await page.getByLabel("Comment").fill("About the test picture");
await page.getByRole("link", { name: "My cat" }).click();
await until(page, (video) => video.videoHeight === 48);
assert.equal(await page.getByLabel("Comment").inputValue(), "");

await page.setViewportSize({ width: 360, height: 740 });
assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
await page.getByLabel("Search titles").fill("pict");
await page.getByRole("link", { name: "My cat" }).waitFor({ state: "detached" });
await page.getByRole("link", { name: "Test picture" }).waitFor();

page.on("dialog", (dialog) => dialog.accept());
await page.locator("#delete").click();
await page.locator("#title", { hasText: "Test picture" }).waitFor();
assert.equal(await page.getByRole("link", { name: "My cat" }).count(), 0);
await button("Sign out bob").waitFor();
assert.equal(await page.getByLabel("Comment").inputValue(), "About the test picture");

// A page of another origin uploads with tus-js-client and a token.
const authorization = `Basic ${btoa("bob:secret")}`;
const { token } = await (
  await fetch(new URL("/account/tokens", url), { method: "POST", headers: { authorization } })
).json();
await page.goto(new URL("/healthz", url).href.replace("127.0.0.1", "localhost"));
await page.addScriptTag({ path: "node_modules/tus-js-client/dist/tus.min.js" });
await page.evaluate(
  ([endpoint, token]) =>
    new Promise((onSuccess, onError) => {
      const options = {
        endpoint,
        headers: { authorization: `Bearer ${token}` },
        chunkSize: 6,
        onSuccess: () => onSuccess(),
        onError,
      };
      new tus.Upload(new Blob(["three small chunks"]), options).start();
    }),
  [new URL("/uploads", url).href, token],
);
await browser.close();
console.log("passed");
