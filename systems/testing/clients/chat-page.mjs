// Sends messages between the two phones on the chat's page, also while their connections are cut.
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { contentWidth, open } from "./browser.mjs";
import { chooseFiles, pressImpatiently, signIn, typeInto } from "./person.mjs";

const [url, screenshotFolder] = process.argv.slice(2);
const { browser, page } = await open(url, [
  "--use-fake-device-for-media-stream",
  "--use-fake-ui-for-media-stream",
]);
await signIn(page, "ada");

const [ada, bob] = [0, 1].map((index) => page.locator(".phone").nth(index));
const messageTexts = (phone) => phone.locator("li > span").allTextContents();

async function saveScreenshot(name) {
  if (screenshotFolder) await page.screenshot({ path: `${screenshotFolder}/${name}.png` });
}

const sentTexts = [];

async function sendMessage(phone, text) {
  await typeInto(phone.getByPlaceholder("Message"), text);
  await page.keyboard.press("Enter");
  sentTexts.push(text);
}

await bob.getByLabel("All conversations").click();
await sendMessage(ada, "Are you on the train yet?");
await ada.locator("[data-state=delivered]").waitFor();
await bob.getByRole("button", { name: "ada 1" }).click();
await ada.locator("[data-state=read]").waitFor();
await sendMessage(bob, "Yes. The long tunnel comes next.");
await ada.getByText("online", { exact: true }).waitFor();

// Cut the connections, and keep repeating the button's request, so that the outage lasts until all
// four messages are typed, even on a slow machine.
await Promise.all([page.waitForResponse("**/demo/cut"), page.click("#cut")]);
const outageTimer = await page.evaluate(() =>
  setInterval(() => fetch("/demo/cut", { method: "POST" }), 500),
);
for (const phone of [ada, bob]) await phone.getByText("connecting").waitFor();
await sendMessage(ada, "Shall we meet at the old bridge?");
await sendMessage(bob, "It is dark in here.");
await sendMessage(ada, "Under the third arch, at six.");
await sendMessage(bob, "I will bring the drawings.");
await page.locator("li [data-state=waiting]").nth(3).waitFor();
await saveScreenshot("cut");

// After the outage, both phones show all messages, in the same order.
await page.evaluate((outageTimer) => clearInterval(outageTimer), outageTimer);
await page.locator("li [data-state=read]").nth(5).waitFor();
const order = await messageTexts(ada);
assert.deepEqual(await messageTexts(bob), order);
assert.deepEqual(order.toSorted(), sentTexts.toSorted());
assert.deepEqual(await ada.locator("li.own > span").allTextContents(), [
  sentTexts[0],
  sentTexts[2],
  sentTexts[4],
]);
await saveScreenshot("chat");

// This draft must survive the reload, and must not appear in the group that is created below.
await typeInto(bob.getByPlaceholder("Message"), "Only for Ada");
await page.reload();
await bob.locator("li").nth(5).waitFor();
assert.deepEqual(await messageTexts(bob), order);

await chooseFiles(ada.getByLabel("Send a picture"), {
  name: "a.png",
  mimeType: "image/png",
  buffer: await page.screenshot(),
});
for (const phone of [ada, bob]) await phone.locator("img[src]").evaluate((image) => image.decode());

// A double click must open the microphone only once, or one stream would stay on forever.
await page.evaluate(() => {
  const { mediaDevices } = navigator;
  const getUserMedia = mediaDevices.getUserMedia.bind(mediaDevices);
  window.microphones = 0;
  mediaDevices.getUserMedia = (options) => {
    window.microphones++;
    return getUserMedia(options);
  };
});
await bob.getByLabel("Record a voice note").dblclick();
assert.equal(await page.evaluate(() => window.microphones), 1);
await bob.locator(".record[aria-pressed=true]").click({ delay: 1500 });
await page.waitForFunction(() => document.querySelector("audio")?.readyState > 0);
await saveScreenshot("media");

for (const phone of [ada, bob]) await phone.getByLabel("All conversations").click();
await typeInto(ada.getByLabel("Names"), "bob");
await typeInto(ada.getByLabel("Title"), "Masons");
await pressImpatiently(ada.getByText("Start a conversation"), "POST", "**/conversations");
await sendMessage(ada, "<b>not bold</b>");
await saveScreenshot("list");
await bob.getByRole("button", { name: "Masons 1" }).click();
await bob.getByText("<b>not bold</b>").waitFor();
assert.equal(await bob.getByPlaceholder("Message").inputValue(), "");
await bob.getByLabel("All conversations").click();
await bob.locator("nav button", { hasNotText: "Masons" }).click();
assert.equal(await bob.getByPlaceholder("Message").inputValue(), "Only for Ada");

await page.setViewportSize({ width: 375, height: 740 });
await page.emulateMedia({ colorScheme: "dark" });
await saveScreenshot("phone");
assert.equal(await contentWidth(page), 375);

// Cookies ignore ports, so a page on another port can open a WebSocket that carries Ada's cookie.
// The server must refuse that connection.
const otherSite = createServer((_, response) => response.end("another site"));
await new Promise((resolve) => otherSite.listen(0, "127.0.0.1", resolve));
await page.goto(`http://127.0.0.1:${otherSite.address().port}`);
const outcome = await page.evaluate(
  (url) =>
    new Promise((resolve) => {
      const socket = new WebSocket(`${url.replace("http", "ws")}/connection/websocket`);
      socket.onopen = () => resolve("open");
      socket.onerror = () => resolve("error");
    }),
  url,
);
assert.equal(outcome, "error");
await browser.close();
otherSite.close();
console.log("passed");
