// Uses the page of the news feed, and attacks its reader.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const [url, pictures] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(120_000);
page.on("dialog", () => assert.fail("a foreign script runs"));
const see = text => page.getByText(text).first().waitFor();
const first = page.locator("article").first();
async function post(text) {
  await page.fill("#text", text);
  await page.click("#send");
  await page.locator("article").getByText(text).waitFor();
}

await page.fill("[name=name]", "ada");
await page.fill("[name=password]", "secret");
await page.keyboard.press("Enter");
await see("25,000 people");
await page.getByText("stella · 20,000 followers").click();
await post("The new album is out on Friday.");
await see("Into no timeline");
await page.getByText("ada · 120 followers").click();
await post("The last stone of the arch is in place, and it stands.");
await see("Into 120 timelines");
await first.locator(".like").click();
await first.getByText("Like 1").waitFor();
if (pictures) await page.screenshot({ path: `${pictures}/feed.png`, animations: "disabled" });

const costs = () => Promise.all(["#writing", "#reading"].map(async id => parseFloat(await page.textContent(id))));
const before = await costs();
await Promise.all([page.waitForResponse("**/settings"), page.press("#line", "End")]);
const after = await costs();
assert.ok(after[0] > before[0] && after[1] < before[1], `${before} became ${after}`);
await page.getByText("stella · 20,000 followers").click();
await post("This one is pushed.");
await see("Into 20,000 timelines");

await page.setViewportSize({ width: 375, height: 1100 });
await page.emulateMedia({ colorScheme: "dark" });
await page.click("#ranking [value=hangs]");
await see("No ranking, so newest first");
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
if (pictures) await page.screenshot({ path: `${pictures}/phone.png`, animations: "disabled" });

await page.setInputFiles("#files", "../../feed/src/page/avatar.png");
await post("A picture");
assert.equal(await first.locator("img").evaluate(image => image.decode().then(() => image.naturalWidth)), 96);
await page.click("#more");
await page.locator("article").nth(39).waitFor();
await first.locator(".reply").click();
await post("A reply");
assert.equal(await page.locator("article").count(), 2);
await first.locator(".name").click();
await page.getByRole("button", { name: "Unfollow" }).click();
await page.getByRole("button", { name: "Follow", exact: true }).waitFor();

const attack = `"><img src=x onerror=alert(1)><script>alert(1)</script> http://a/"onfocus="alert(1)"autofocus="`;
const file = { name: "a.html", mimeType: "text/html", buffer: Buffer.from(`GIF89a${attack}`) };
const upload = await (await page.request.post(`${url}/api/v1/media`, { multipart: { file, description: attack } })).json();
await page.request.post(`${url}/api/v1/statuses`, { data: { status: attack, spoiler_text: attack, media_ids: [upload.id] } });
await page.getByRole("button", { name: "Latest" }).click();
await first.locator("summary").getByText(attack).click();
assert.equal(await first.locator(".text").textContent(), attack);
assert.equal(await first.locator("script, [onerror], [onfocus]").count(), 0);
await page.goto(upload.url);
assert.equal(await page.locator("script, [onerror]").count(), 0);
await browser.close();
console.log("passed");
