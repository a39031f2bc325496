// Uploads valid and invalid files on the video page, and searches, likes, comments, subscribes, and
// deletes there. Finally, it uploads a file from a page on another site.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { open } from "./browser.mjs";
import { waitForVideo } from "./video.mjs";

const [url, path] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(90_000);
const button = (name) => page.getByRole("button", { name, exact: true });

// When a guest likes a video, the page asks for a password, and then sends the like.
await button("Sign in").waitFor();
await page.getByLabel("Comment").fill("<b>Sharp</b> colors");
await button("Like · 0").click();
await page.getByLabel("Name").fill("bob");
await page.getByLabel("Password").fill("secret");
// While it sends the like, the page also fetches the video again. Delay that response, which has no
// likes yet, to check that it does not hide the new like.
const videoBeforeLike = await (await fetch(new URL("/videos/sample", url))).json();
await page.route(
  "**/videos/sample",
  (route) => setTimeout(() => route.fulfill({ json: videoBeforeLike }), 500),
  { times: 1 },
);
const lateResponse = page.waitForResponse(
  async (response) =>
    response.url().endsWith("/videos/sample") && (await response.json()).likes === 0,
);
await page.keyboard.press("Enter");
await lateResponse;
await button("Like · 1").waitFor();
await page.locator("#subscribe").click();
await page.locator("#subscribe[aria-pressed=true]").waitFor();
await button("Send").click();
await page.getByText("<b>Sharp</b> colors").waitFor();

// Abort the first two requests for the upload, so that the page has to retry.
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
await waitForVideo(page, (video) => video.videoHeight === 48);
assert.equal(await page.getByLabel("Comment").inputValue(), "");

await page.setViewportSize({ width: 360, height: 740 });
assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

// Type with real keystrokes, because `fill` would not notice a handler that cancels them.
await page.getByLabel("Search titles").pressSequentially("pict");
assert.equal(await page.getByLabel("Search titles").inputValue(), "pict");
await page.getByRole("link", { name: "My cat" }).waitFor({ state: "detached" });
await page.getByRole("link", { name: "Test picture" }).waitFor();

page.on("dialog", (dialog) => dialog.accept());
await page.locator("#delete").click();
await page.locator("#title", { hasText: "Test picture" }).waitFor();
assert.equal(await page.getByRole("link", { name: "My cat" }).count(), 0);
await button("Sign out bob").waitFor();
assert.equal(await page.getByLabel("Comment").inputValue(), "About the test picture");

// A page on another origin can upload with tus-js-client and a token.
const authorization = `Basic ${btoa("bob:secret")}`;
const { token } = await (
  await fetch(new URL("/account/tokens", url), { method: "POST", headers: { authorization } })
).json();
await page.goto(new URL("/healthz", url).href.replace("127.0.0.1", "localhost"));
await page.addScriptTag({ path: "node_modules/tus-js-client/dist/tus.min.js" });
await page.evaluate(
  ([endpoint, token]) =>
    new Promise((resolve, reject) => {
      const options = {
        endpoint,
        headers: { authorization: `Bearer ${token}` },
        chunkSize: 6,
        onSuccess: () => resolve(),
        onError: reject,
      };
      new tus.Upload(new Blob(["three small chunks"]), options).start();
    }),
  [new URL("/uploads", url).href, token],
);
await browser.close();
console.log("passed");
