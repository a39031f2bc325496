// Uses the page of the news feed, and attacks its reader.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const [url, screenshots] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(120_000);
let confirms = false;
page.on("dialog", (dialog) => {
  assert.equal(dialog.type(), "confirm", "a foreign script runs");
  return confirms ? dialog.accept() : dialog.dismiss();
});
const shoot = (name) =>
  screenshots && page.screenshot({ path: `${screenshots}/${name}.png`, animations: "disabled" });
const asBob = (path, data) =>
  fetch(`${url}/api/v1/${path}`, {
    method: "POST",
    body: JSON.stringify(data),
    headers: { authorization: `Basic ${btoa("bob:secret")}` },
  }).then((response) => response.json());
const see = (text) => page.getByText(text).first().waitFor();
const first = page.locator("article").first();
async function post(text) {
  await page.fill("#text", text);
  await page.click("#send");
  await page.locator("article").getByText(text).waitFor();
}

const get = (path) => fetch(`${url}/api/v1/${path}`).then((response) => response.json());
const users = (await get("instance")).stats.user_count.toLocaleString("en");
const { followers_count } = await get("accounts/lookup?acct=stella");
const [fans, fewerFans] = [followers_count, followers_count - 1].map((count) =>
  count.toLocaleString("en"),
);

await page.fill("[name=name]", "ada");
await page.fill("[name=password]", "secret");
await page.keyboard.press("Enter");
await see(`${users} users`);
await page.getByText(`stella · ${fans} followers`).click();
await post("The new album is out on Friday.");
await see("Into no timeline");
await page.getByText("ada · 120 followers").click();
await post("The last stone of the arch is in place, and it stands.");
await see("Into 120 timelines");
await first.locator(".like").click();
await first.getByText("Like 1").waitFor();
await shoot("feed");

const costs = () =>
  Promise.all(["#writing", "#reading"].map(async (id) => parseFloat(await page.textContent(id))));
const before = await costs();
await Promise.all([page.waitForResponse("**/settings"), page.press("#line", "End")]);
const after = await costs();
assert.ok(after[0] > before[0] && after[1] < before[1], `${before} became ${after}`);
await page.getByText(`stella · ${fans} followers`).click();
await post("This one is pushed.");
await see(`Into ${fans} timelines`);

await page.setViewportSize({ width: 375, height: 667 });
await page.emulateMedia({ colorScheme: "dark" });
await page.click("#ranking [value=hangs]");
await see("No ranking, so newest first");
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);

// On a phone, the first post is visible without scrolling, and the cards for operators come last.
await page.evaluate(() => scrollTo(0, 0));
const [topPost, cards] = await Promise.all([
  first.boundingBox(),
  page.locator("aside").boundingBox(),
]);
assert.ok(
  topPost.y + topPost.height < 667 && topPost.y < cards.y,
  `the first post is at ${topPost.y}`,
);
await shoot("phone");

await page.getByText("ada · 120 followers").click();
await page.setInputFiles("#files", "../../feed/web/avatar.png");
await post("An image");
assert.equal(
  await first.locator("img").evaluate((image) => image.decode().then(() => image.naturalWidth)),
  96,
);
await page.click("#more");
await page.locator("article").nth(39).waitFor();

// The draft of a new post does not become a reply.
const draft = () => Promise.all([page.inputValue("#text"), page.textContent("#attach")]);
await page.fill("#text", "Not a reply");
await page.setInputFiles("#files", "../../feed/web/avatar.png");
await first.locator(".reply").click();
assert.deepEqual(await draft(), ["", "Attach"]);
await post("A reply");
assert.equal(await page.locator("article").count(), 2);
assert.equal(await page.locator("article").last().locator("img").count(), 0);

// Delete asks first.
const reply = page.locator("article").last();
await reply.locator(".delete").click();
confirms = true;
await Promise.all([
  page.waitForResponse((response) => response.request().method() === "DELETE"),
  reply.locator(".delete").click(),
]);
await page.locator("article").nth(1).waitFor({ state: "detached" });

// A missing post leaves no other post to reply to.
await page.evaluate(() => (location.hash = "post=7"));
await page.locator("#posts[data-empty*='does not exist']:empty").waitFor();
assert.ok(await page.locator("#compose").isHidden());

// Search leads to a profile.
await page.getByRole("searchbox").fill("ste");
await page.locator("article.user").getByText(`${fans} followers`).waitFor();
assert.deepEqual(await draft(), ["Not a reply", "1 file"]);
await shoot("search");
await first.getByText("stella").click();
const profile = page.locator("#profile");
await profile.getByText("stella").waitFor();
await profile.getByRole("button", { name: "Unfollow" }).click();
await profile.getByText(`${fewerFans} followers`).waitFor();
await profile.getByRole("button", { name: "Follow", exact: true }).waitFor();
await shoot("profile");
await profile.getByText(`${fewerFans} followers`).click();
await page.locator("article.user").nth(19).waitFor();

// Notifications have a count, which goes away when they are read.
const mention = await asBob("statuses", { status: "Have you seen this, @ada? #arches" });
const [own] = await (await page.request.get(`${url}/api/v1/accounts/1/statuses?limit=1`)).json();
await asBob(`statuses/${own.id}/favourite`);
await asBob("accounts/1/unfollow");
await asBob("accounts/1/follow");
await page.reload();
await page.locator("#unread").getByText("3").waitFor();
await page.getByRole("button", { name: "Notifications" }).click();
for (const cause of ["followed you", "liked your post", "mentioned you"]) await see(`bob ${cause}`);
assert.ok(await page.locator("#unread").isHidden());
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
await shoot("notifications");
await page.getByRole("link", { name: "#arches" }).click();
await page.locator("#title").getByText("#arches").waitFor();

const attack = `"><img src=x onerror=alert(1)><script>alert(1)</script> http://a/"onfocus="alert(1)"autofocus="`;
const file = { name: "a.html", mimeType: "text/html", buffer: Buffer.from(`GIF89a${attack}`) };
const upload = await (
  await page.request.post(`${url}/api/v1/media`, { multipart: { file, description: attack } })
).json();
await page.request.post(`${url}/api/v1/statuses`, {
  data: { status: attack, spoiler_text: attack, media_ids: [upload.id] },
});
await page.getByRole("button", { name: "Latest" }).click();
await first.locator("summary").getByText(attack).click();
assert.equal(await first.locator(".text").textContent(), attack);
assert.equal(await first.locator("script, [onerror], [onfocus]").count(), 0);
await page.goto(upload.url);
assert.equal(await page.locator("script, [onerror]").count(), 0);

// A web client on another site can use a token and read `Link`, but cannot use the cookie.
const { token } = await (await page.request.post(`${url}/account/tokens`)).json();
await page.goto(`${url.replace("127.0.0.1", "localhost")}/healthz`);
const call = (path, options) =>
  page.evaluate(
    async ([target, options]) => {
      const response = await fetch(target, options);
      return [response.status, response.headers.has("link")];
    },
    [`${url}/api/v1/${path}`, options],
  );
const headers = { authorization: `Bearer ${token}` };
assert.deepEqual(await call("timelines/home", { headers }), [200, true]);
assert.deepEqual(await call(`statuses/${mention.id}/favourite`, { method: "POST", headers }), [
  200,
  false,
]);
await assert.rejects(call("timelines/home", { credentials: "include" }), /Failed to fetch/);
await browser.close();
console.log("passed");
