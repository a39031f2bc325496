// Lets the two phones of the chat talk in a browser, also while their connections are cut.
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { open } from "./browser.mjs";

const [url, pictures] = process.argv.slice(2);
const { browser, page } = await open(url, [
  "--use-fake-device-for-media-stream",
  "--use-fake-ui-for-media-stream",
]);
await page.getByLabel("Name").fill("ada");
await page.getByLabel("Password").fill("secret");
await page.getByRole("button", { name: "Sign in" }).click();
const [ada, bob] = [0, 1].map((index) => page.locator(".phone").nth(index));
const texts = (phone) => phone.locator("li > span").allTextContents();
const picture = (name) => pictures && page.screenshot({ path: `${pictures}/${name}.png` });
const said = [];
async function say(phone, text) {
  await phone.getByPlaceholder("Message").fill(text);
  await page.keyboard.press("Enter");
  said.push(text);
}

await bob.getByLabel("All conversations").click();
await say(ada, "Are you on the train yet?");
await ada.locator("[data-state=delivered]").waitFor();
await bob.getByRole("button", { name: "ada 1" }).click();
await ada.locator("[data-state=read]").waitFor();
await say(bob, "Yes. The long tunnel comes next.");
await ada.getByText("online", { exact: true }).waitFor();

// The button is pressed again and again, so that the outage also covers the typing on a slow machine.
const outage = await page.evaluate(() =>
  setInterval(() => document.querySelector("#cut").click(), 500),
);
for (const phone of [ada, bob]) await phone.getByText("connecting").waitFor();
await say(ada, "Shall we meet at the old bridge?");
await say(bob, "It is dark in here.");
await say(ada, "Under the third arch, at six.");
await say(bob, "I will bring the drawings.");
await page.locator("li [data-state=waiting]").nth(3).waitFor();
await picture("cut");
await page.evaluate((outage) => clearInterval(outage), outage);
await page.locator("li [data-state=read]").nth(5).waitFor();
const order = await texts(ada);
assert.deepEqual(await texts(bob), order);
assert.deepEqual(order.toSorted(), said.toSorted());
assert.deepEqual(await ada.locator("li.own > span").allTextContents(), [said[0], said[2], said[4]]);
await picture("chat");

// This draft must survive the reload, and stay out of the group below.
await bob.getByPlaceholder("Message").fill("Only for Ada");
await page.reload();
await bob.locator("li").nth(5).waitFor();
assert.deepEqual(await texts(bob), order);

await ada
  .locator("[type=file]")
  .setInputFiles({ name: "a.png", mimeType: "image/png", buffer: await page.screenshot() });
for (const phone of [ada, bob]) await phone.locator("img[src]").evaluate((image) => image.decode());
await bob.getByLabel("Record a voice note").click();
await bob.locator(".record[aria-pressed=true]").click({ delay: 1500 });
await page.waitForFunction(() => document.querySelector("audio")?.readyState > 0);
await picture("media");

for (const phone of [ada, bob]) await phone.getByLabel("All conversations").click();
await ada.getByLabel("Names").fill("bob");
await ada.getByLabel("Title").fill("Masons");
await ada.getByText("Start a conversation").click();
await say(ada, "<b>not bold</b>");
await picture("list");
await bob.getByRole("button", { name: "Masons 1" }).click();
await bob.getByText("<b>not bold</b>").waitFor();
assert.equal(await bob.getByPlaceholder("Message").inputValue(), "");
await bob.getByLabel("All conversations").click();
await bob.locator("nav button", { hasNotText: "Masons" }).click();
assert.equal(await bob.getByPlaceholder("Message").inputValue(), "Only for Ada");

await page.setViewportSize({ width: 375, height: 740 });
await page.emulateMedia({ colorScheme: "dark" });
await picture("phone");
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);

// Cookies ignore ports, so the browser sends Ada's cookie with the socket of this page.
const other = createServer((_, response) => response.end("another site"));
await new Promise((resolve) => other.listen(0, "127.0.0.1", resolve));
await page.goto(`http://127.0.0.1:${other.address().port}`);
const event = await page.evaluate(
  (url) =>
    new Promise((resolve) => {
      const socket = new WebSocket(`${url.replace("http", "ws")}/connection/websocket`);
      socket.onopen = socket.onerror = (event) => resolve(event.type);
    }),
  url,
);
assert.equal(event, "error");
await browser.close();
other.close();
console.log("passed");
