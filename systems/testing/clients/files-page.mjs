// Drops files on the page of the file storage, and uses their versions and links.
import assert from "node:assert/strict";
import { createCipheriv, createHash, randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { open } from "./browser.mjs";

const [url, folder, pictures] = process.argv.slice(2);
const { browser, page } = await open(url, [
  "--host-resolver-rules=MAP files.test 127.0.0.1",
  "--no-proxy-server",
]);
page.setDefaultTimeout(120_000);
async function signIn(page) {
  await page.getByLabel("Name").fill("ada");
  await page.getByLabel("Password").fill("secret");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByText("in sync").waitFor();
}
await signIn(page);
const devtools = await page.context().newCDPSession(page);
const entry = (name) =>
  page.locator("#folder .entries li", { has: page.getByRole("link", { name, exact: true }) });
const authorization = `Basic ${btoa("ada:secret")}`;
const otherDevice = (path, options) =>
  fetch(url + path, { headers: { authorization, connection: "close" }, ...options });
const downloaded = async (link) => {
  const [download] = await Promise.all([page.waitForEvent("download"), link.click()]);
  return readFileSync(await download.path());
};
let uploads = 0;
async function drop(name) {
  const data = { items: [], files: [`${folder}/${name}`], dragOperationsMask: 1 };
  for (const type of ["dragEnter", "dragOver", "drop"])
    await devtools.send("Input.dispatchDragEvent", { type, x: 300, y: 200, data });
}
async function screenshots(scene) {
  for (const [name, width, height, colorScheme] of pictures
    ? [
        ["phone", 375, 812, "dark"],
        ["desktop", 1200, 700, "light"],
      ]
    : []) {
    await page.setViewportSize({ width, height });
    await page.mouse.move(0, 0);
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${pictures}/${scene}-${name}.png`, animations: "disabled" });
  }
}
const finished = (count) =>
  page
    .locator("#uploads li.done")
    .nth((uploads += count) - 1)
    .waitFor();

// A folder, while the browser is offline and another device creates the same file.
mkdirSync(`${folder}/Bridge/plans`, { recursive: true });
mkdirSync(`${folder}/Bridge/photos/May`, { recursive: true });
writeFileSync(`${folder}/Bridge/plans/50% #1 γέφυρα.txt`, "three arches");
writeFileSync(`${folder}/Bridge/costs.csv`, "stones,1200");
writeFileSync(`${folder}/notes.txt`, "from the laptop");
await drop("Bridge");
await finished(3);
assert.equal((await otherDevice("/folders/Bridge/photos/May")).status, 200);
await entry("Bridge").waitFor();
assert.equal(
  await (await otherDevice(`/dav/Bridge/plans/${encodeURIComponent("50% #1 γέφυρα.txt")}`)).text(),
  "three arches",
);
await page.context().setOffline(true);
await drop("notes.txt");
await page.getByText("waiting for the connection").waitFor();
await otherDevice("/dav/notes.txt", { method: "PUT", body: "from the phone" });
await page.context().setOffline(false);
await finished(1);
await entry("notes (conflict 1).txt").waitFor();
assert.equal(`${await downloaded(entry("notes.txt").getByRole("link"))}`, "from the phone");
assert.equal(
  `${await downloaded(entry("notes (conflict 1).txt").getByRole("link"))}`,
  "from the laptop",
);

// On a line of 300 kbit/s, the page shows progress within a chunk, which takes almost half a minute.
const throttle = (uploadThroughput) =>
  devtools.send("Network.emulateNetworkConditions", {
    offline: false,
    latency: 0,
    downloadThroughput: -1,
    uploadThroughput,
  });
await devtools.send("Network.enable");
await throttle(300e3 / 8);
writeFileSync(`${folder}/photo.jpg`, randomBytes(1e6));
await drop("photo.jpg");
await page.getByText(/ kB of 1 MB sent/).waitFor();
await throttle(-1);
await finished(1);
await devtools.send("Network.disable");

// A large file, whose third chunk breaks off. The upload resumes.
const size = process.env.VOUSSOIR_LONG ? 100e6 : 30e6;
const middle = size / 2;
const first = createCipheriv("aes-128-ctr", Buffer.alloc(16), Buffer.alloc(16)).update(
  Buffer.alloc(size),
);
const second = Buffer.from(first).fill(first[middle] ^ 1, middle, middle + 1);
await page.evaluate(() => {
  Object.assign(window, { sent: 0, chunks: 0 });
  const original = fetch;
  window.fetch = (url, options) => {
    window.sent += options?.body?.length ?? 0;
    return original(url, options);
  };
  const { send } = XMLHttpRequest.prototype;
  XMLHttpRequest.prototype.send = function (body) {
    if (++window.chunks === 3) return this.onerror();
    window.sent += body.byteLength;
    send.call(this, body);
  };
});
async function send(content) {
  await page.evaluate(() => (window.sent = 0));
  writeFileSync(`${folder}/survey.mov`, content);
  await drop("survey.mov");
  await finished(1);
  await entry("survey.mov").waitFor();
  return page.evaluate(() => window.sent);
}
const whole = await send(first);
assert(whole >= size && whole < size + 1e5, `${whole} bytes`);
const changed = await send(second);
console.log(`one changed byte: ${changed} bytes sent`);
assert(changed <= 16e6, `${changed} bytes`);
const versions = page.locator("aside li", { hasText: "survey.mov" });
await versions.nth(1).waitFor();
assert(second.equals(await downloaded(versions.nth(0).getByText("Download"))));
assert(first.equals(await downloaded(versions.nth(1).getByText("Download"))));

// The server cuts at the same places as the page. A click lasts while the page shows this change.
await entry("Bridge").getByRole("button", { name: "Share" }).hover();
await page.mouse.down();
const etag = async (...parts) => (await otherDevice(...parts)).headers.get("etag");
const firstEtag = await etag("/dav/Bridge/survey.mov", { method: "PUT", body: first });
assert.notEqual(await etag("/dav/survey.mov", { method: "HEAD" }), firstEtag);
await page.locator("aside li", { hasText: "Bridge/survey.mov" }).waitFor();
await page.mouse.up();
const link = await page.locator(".link a").textContent();
assert.equal(await entry("Bridge").locator(":focus").textContent(), "Unshare");
await screenshots("folder");
await entry("survey.mov").getByRole("button", { name: "History" }).click();
await page.getByText("History of survey.mov").waitFor();
await page.getByRole("button", { name: "Restore", exact: true }).click();
await versions.nth(2).waitFor();
assert.equal(await etag("/dav/survey.mov", { method: "HEAD" }), firstEtag);

// A visitor follows the link, until it is revoked.
await otherDevice("/dav/Bridge/<b>.txt", { method: "PUT", body: "bold" });
const visitor = await browser.newPage({ reducedMotion: "reduce" });
visitor.setDefaultTimeout(120_000);
await visitor.goto(link);
await visitor.getByRole("link", { name: "<b>.txt" }).waitFor();
if (pictures) await visitor.screenshot({ path: `${pictures}/link.png` });
await visitor.getByRole("link", { name: "plans" }).click();
const [download] = await Promise.all([
  visitor.waitForEvent("download"),
  visitor.getByRole("link", { name: "γέφυρα" }).click(),
]);
assert.equal(readFileSync(await download.path(), "utf8"), "three arches");
await page.getByRole("button", { name: "Unshare" }).click();
await page.locator(".link").waitFor({ state: "detached" });
assert.equal((await visitor.goto(link)).status(), 404);
await visitor.getByText("Nothing is shared here").waitFor();

// A whole folder is renamed, moved, deleted, and restored.
const click = (scope, name) => scope.getByRole("button", { name, exact: true }).click();
const dialog = page.locator("dialog[open]");
const plan = async (folder) =>
  (await otherDevice(`/dav${folder}/plans/${encodeURIComponent("50% #1 γέφυρα.txt")}`)).text();
await click(page, "Show all");
await click(page, "New folder");
await dialog.getByRole("textbox").fill("Archive");
await click(dialog, "Create");
await entry("Archive").waitFor();
await click(entry("Bridge"), "Rename");
await dialog.getByRole("textbox").fill("Archive");
await click(dialog, "Rename");
await dialog.getByText("Something with this name is already there.").waitFor();
await screenshots("rename");
await dialog.getByRole("textbox").fill("Brücke");
await click(dialog, "Rename");
await entry("Brücke").locator(":focus", { hasText: "Rename" }).waitFor();
await click(entry("Brücke"), "Move");
await screenshots("move");
await click(dialog, "Archive");
await click(dialog, "Move here");
await page.getByText("Moved Brücke to Archive.").waitFor();
assert.equal(await plan("/Archive/Brücke"), "three arches");
for (const restore of [
  () => click(page, "Undo"),
  () => click(page.locator("aside li").first(), "Restore"),
]) {
  await click(entry("Archive"), "Delete");
  await page.getByText("Deleted Archive.").waitFor();
  await entry("Archive").waitFor({ state: "detached" });
  await screenshots("deleted");
  await restore();
  await entry("Archive").waitFor();
  assert.equal(await plan("/Archive/Brücke"), "three arches");
}
await click(page, "Close");

// The rest of an abandoned upload is visible, and can be discarded.
await otherDevice(`/chunks/${createHash("sha256").update("rest").digest("hex")}`, {
  method: "PUT",
  body: "rest",
});
await otherDevice("/dav/wake", { method: "MKCOL" });
await click(page.locator("#unfinished", { hasText: "516 B" }), "Discard");
await page.locator("#unfinished").waitFor({ state: "hidden" });

// Without HTTPS or localhost, the page sends whole files.
await visitor.goto(url.replace("127.0.0.1", "files.test"));
await signIn(visitor);
assert.equal(await visitor.evaluate(() => isSecureContext), false);
await visitor
  .locator("#picker")
  .setInputFiles({ name: "plain.txt", mimeType: "text/plain", buffer: Buffer.from("plain") });
await click(entry("plain.txt"), "Delete");
await entry("plain.txt").waitFor({ state: "detached" });
await page.locator("aside li", { hasText: "plain.txt" }).nth(1).waitFor();
page.once("dialog", (dialog) => dialog.accept());
await page.getByRole("button", { name: "Purge old versions" }).click();
await page.locator("aside li", { hasText: "plain.txt" }).first().waitFor({ state: "detached" });

// A page on another port gets the cookie sent along, but can neither read nor write.
const site = createServer((_, response) => response.end()).listen(0, "127.0.0.1");
await new Promise((resolve) => site.on("listening", resolve));
await page.goto(`http://127.0.0.1:${site.address().port}`);
const attempts = await page.evaluate(
  (url) =>
    Promise.allSettled([
      fetch(`${url}/files/notes.txt`, { credentials: "include" }),
      fetch(`${url}/files/notes.txt`, { credentials: "include", mode: "no-cors" }),
      fetch(`${url}/dav/notes.txt`, { credentials: "include", method: "DELETE" }),
    ]).then((results) => results.map((result) => result.status)),
  url,
);
assert.deepEqual(attempts, ["rejected", "rejected", "rejected"]);
site.close();
await browser.close();
console.log("passed");
