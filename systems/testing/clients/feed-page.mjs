// Uses the news feed's page, and then tries cross-site scripting and cross-origin requests against
// the signed-in user.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { contentWidth, open } from "./browser.mjs";
import { holdRequest, loseNextResponse } from "./network.mjs";
import {
  chooseFiles,
  keepTyping,
  pressImpatiently,
  signIn,
  typeInto,
  typeQuery,
} from "./person.mjs";

const [url, screenshotFolder] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(120_000);

// The page itself only opens `confirm` dialogs, so an `alert` means that an injected script ran.
let acceptsDialogs = false;
page.on("dialog", (dialog) => {
  assert.equal(dialog.type(), "confirm", "a foreign script runs");
  return acceptsDialogs ? dialog.accept() : dialog.dismiss();
});

async function saveScreenshot(name) {
  if (!screenshotFolder) return;
  await page.screenshot({ path: `${screenshotFolder}/${name}.png`, animations: "disabled" });
}

async function callAsBob(path, data) {
  const response = await fetch(`${url}/api/v1/${path}`, {
    method: "POST",
    body: JSON.stringify(data),
    headers: { authorization: `Basic ${btoa("bob:secret")}` },
  });
  return response.json();
}

const waitForText = (text) => page.getByText(text).first().waitFor();
const attachedNames = () => page.locator("#attachments bdi").allTextContents();
const firstArticle = page.locator("article").first();

async function publishPost(text) {
  await typeInto(page.locator("#text"), text);
  await page.click("#send");
  await page.locator("article").getByText(text).waitFor();
}

const getJson = (path) => fetch(`${url}/api/v1/${path}`).then((response) => response.json());
const users = (await getJson("instance")).stats.user_count.toLocaleString("en");
const { followers_count } = await getJson("accounts/lookup?acct=stella");
const followers = followers_count.toLocaleString("en");
const followersAfterUnfollow = (followers_count - 1).toLocaleString("en");

await signIn(page, "ada");
await waitForText(`${users} users`);
await page.getByText(`stella · ${followers} followers`).click();

// After a failed request, the form still has its text, and can be sent again.
await page.route("**/statuses", (route) => route.abort(), { times: 1 });
await typeInto(page.locator("#text"), "The new album is out on Friday.");
await page.click("#send");
await waitForText("The service does not answer.");

// The response removes only what was sent, and leaves the beginning of the next post alone.
await pressImpatiently(page.locator("#send"), "POST", "**/statuses", async () => {
  await keepTyping(page.locator("#text"), "The tour");
  const poster = { name: "tour.png", mimeType: "image/png", buffer: Buffer.from("never sent") };
  await chooseFiles(page.locator("#attach"), poster);
});
await page.locator("article").getByText("The new album is out on Friday.").waitFor();
assert.equal(await page.inputValue("#text"), "The tour");
assert.deepEqual(await attachedNames(), ["tour.png"]);
await page.getByLabel("Remove tour.png").click();

await waitForText("Into no timeline");
await page.getByText("ada · 120 followers").click();
await publishPost("The last stone of the arch is in place, and it stands.");
await waitForText("Into 120 timelines");
await firstArticle.locator(".like").click();
await firstArticle.getByText("Like 1").waitFor();
await saveScreenshot("feed");

// With the fan-out threshold at its maximum, even Stella's posts are pushed into timelines. Writing
// then costs more, and reading costs less.
const readCosts = () =>
  Promise.all(["#writing", "#reading"].map(async (id) => parseFloat(await page.textContent(id))));
const before = await readCosts();
await Promise.all([page.waitForResponse("**/settings"), page.press("#line", "End")]);
const after = await readCosts();
assert.ok(after[0] > before[0] && after[1] < before[1], `${before} became ${after}`);
await page.getByText(`stella · ${followers} followers`).click();
await publishPost("This one is pushed.");
await waitForText(`Into ${followers} timelines`);

await page.setViewportSize({ width: 375, height: 667 });
await page.emulateMedia({ colorScheme: "dark" });
await page.click("#ranking [value=hangs]");
await waitForText("No ranking, so newest first");
assert.equal(await contentWidth(page), 375);

// On a phone, the first post is visible without scrolling, and the cards for operators come last.
await page.evaluate(() => scrollTo(0, 0));
const [topPost, cards] = await Promise.all([
  firstArticle.boundingBox(),
  page.locator("aside").boundingBox(),
]);
assert.ok(
  topPost.y + topPost.height < 667 && topPost.y < cards.y,
  `the first post is at ${topPost.y}`,
);
await saveScreenshot("phone");

await page.getByText("ada · 120 followers").click();
await chooseFiles(page.locator("#attach"), "../../feed/web/avatar.png");
await publishPost("An image");
assert.equal(
  await firstArticle
    .locator("img")
    .evaluate((image) => image.decode().then(() => image.naturalWidth)),
  96,
);
await page.click("#more");
await page.locator("article").nth(39).waitFor();

// The draft of a new post must not appear in the form for a reply.
const readDraft = () => Promise.all([page.inputValue("#text"), attachedNames()]);
await typeInto(page.locator("#text"), "Not a reply");
await chooseFiles(page.locator("#attach"), "../../feed/web/avatar.png");
await firstArticle.locator(".reply").click();
assert.deepEqual(await readDraft(), ["", []]);
await publishPost("A reply");
assert.equal(await page.locator("article").count(), 2);
assert.equal(await page.locator("article").last().locator("img").count(), 0);

// Deleting a post needs confirmation. The first dialog is dismissed, and the second is accepted.
const reply = page.locator("article").last();
await reply.locator(".delete").click();
acceptsDialogs = true;
await Promise.all([
  page.waitForResponse((response) => response.request().method() === "DELETE"),
  reply.locator(".delete").click(),
]);
await page.locator("article").nth(1).waitFor({ state: "detached" });
await firstArticle.getByRole("button", { name: "Reply", exact: true }).waitFor();

// The thread stays on the screen if the user deletes the reply that it was opened for.
async function checkDeletingOpenReplyKeepsThread() {
  await publishPost("A question");
  const question = page.locator("article", { hasText: "A question" });
  await question.locator(".reply").click();
  await question.and(page.locator("[aria-current]")).waitFor();
  await publishPost("An answer");

  await question.locator(".delete").click();
  await page.locator("article[aria-current]", { hasText: "An image" }).waitFor();
  await page.locator("article", { hasText: "An answer" }).getByText("a missing post").waitFor();
}
await checkDeletingOpenReplyKeepsThread();

// A link to a missing post hides the form, so that nobody replies to the previous post by mistake.
await page.evaluate(() => {
  location.hash = "post=7";
});
await page.locator("#posts[data-empty*='does not exist']:empty").waitFor();
assert.ok(await page.locator("#compose").isHidden());

// Search leads to a profile.
await typeQuery(page.getByRole("searchbox"), "ste");
await page.locator("article.user").getByText(`${followers} followers`).waitFor();
assert.deepEqual(await readDraft(), ["Not a reply", ["avatar.png"]]);
await saveScreenshot("search");
await firstArticle.getByText("stella").click();
const profile = page.locator("#profile");
await profile.getByText("stella").waitFor();
await profile.getByRole("button", { name: "Unfollow" }).click();
await profile.getByText(`${followersAfterUnfollow} followers`).waitFor();
await profile.getByRole("button", { name: "Follow", exact: true }).waitFor();
await saveScreenshot("profile");
await profile.getByText(`${followersAfterUnfollow} followers`).click();
await page.locator("article.user").nth(19).waitFor();

// Notifications have a count, which goes away when they are read.
const mention = await callAsBob("statuses", { status: "Have you seen this, @ada? #arches" });
const [adasPost] = await (
  await page.request.get(`${url}/api/v1/accounts/1/statuses?limit=1`)
).json();
await callAsBob(`statuses/${adasPost.id}/favourite`);
await callAsBob("statuses", { status: "Well built.", in_reply_to_id: adasPost.id });
await callAsBob("accounts/1/unfollow");
await callAsBob("accounts/1/follow");
await page.reload();
await page.locator("#unread").getByText("4").waitFor();
await page.getByRole("button", { name: "Notifications" }).click();
for (const cause of ["followed you", "replied to your post", "liked your post", "mentioned you"])
  await waitForText(`bob ${cause}`);
assert.ok(await page.locator("#unread").isHidden());
assert.equal(await contentWidth(page), 375);
await saveScreenshot("notifications");
await page.getByRole("link", { name: "#arches" }).click();
await page.locator("#title").getByText("#arches").waitFor();

const openView = (fragment) => page.evaluate((fragment) => location.assign(fragment), fragment);
const findAdasPosts = async (text) =>
  (await (await page.request.get(`${url}/api/v1/accounts/1/statuses`)).json()).filter((post) =>
    post.content.includes(text),
  );

async function checkReloadReportsLostFile() {
  await page.getByRole("button", { name: "Latest" }).click();
  await chooseFiles(page.locator("#attach"), "../../feed/web/avatar.png");
  await page.reload();
  await waitForText("Attach “avatar.png” again");
}
await checkReloadReportsLostFile();

async function checkRestoredDraftIsPostedOnce() {
  await typeInto(page.locator("#text"), "Only once");
  await chooseFiles(page.locator("#attach"), "../../feed/web/avatar.png");
  await loseNextResponse(page, "**/statuses");
  await page.click("#send");
  await waitForText("The service does not answer.");

  await page.reload();
  await firstArticle.waitFor();
  const restoredDraft = await readDraft();
  await page.click("#send");
  await page.waitForFunction(() => $("text").value === "");

  const posts = await findAdasPosts("Only once");
  assert.deepEqual(
    posts.map((post) => post.media_attachments.length),
    [1],
  );
  assert.deepEqual(restoredDraft, ["Only once", ["avatar.png"]]);
}
await checkRestoredDraftIsPostedOnce();

// The post is refused after its files were uploaded, so they survive the reload.
async function checkAttachmentsAreShownAndRemovable() {
  const buffer = await readFile("../../feed/web/avatar.png");
  for (const name of ["first.png", "second.png", "third.png"]) {
    await chooseFiles(page.locator("#attach"), { name, mimeType: "image/png", buffer });
  }
  await page.fill("#text", "a".repeat(501));
  await page.click("#send");
  await waitForText("at most 500 characters");

  await page.reload();
  await firstArticle.waitFor();
  assert.deepEqual(await attachedNames(), ["first.png", "second.png", "third.png"]);
  for (const preview of await page.locator("#attachments img").all()) {
    await preview.evaluate((image) => image.decode());
  }
  assert.equal(await contentWidth(page), 375);
  await saveScreenshot("attachments");

  await page.getByLabel("Remove first.png").click();
  await page.getByLabel("Remove third.png").click();
  await chooseFiles(page.locator("#attach"), { name: "slow.png", mimeType: "image/png", buffer });
  await typeInto(page.locator("#text"), "One picture");
  const finishUpload = await holdRequest(page, "POST", "**/media", () => page.click("#send"));
  await page.getByLabel("Remove slow.png").click();
  await finishUpload();

  await firstArticle.getByText("One picture").waitFor();
  assert.equal(await firstArticle.locator("img").count(), 1);
  assert.deepEqual(await attachedNames(), []);
}
await checkAttachmentsAreShownAndRemovable();

async function checkErrorsAreForPeople() {
  await page.click("#send");
  await waitForText("A post needs some text or a file.");
  await page.fill("#text", "a".repeat(501));
  await page.click("#send");
  await waitForText("A post can have at most 500 characters, and this one has 501.");
  await page.fill("#text", "");
}
await checkErrorsAreForPeople();

async function checkDeletionRemovesBoosts() {
  await openView("#user=1");
  await profile.getByText("ada").waitFor();
  const postCount = await profile.locator(".posts").textContent();
  const copies = page.locator("article", { hasText: "Only once" });
  await copies.first().locator(".boost").click();
  await copies.getByText("Boost 1").waitFor();

  await page.reload();
  await copies.nth(1).waitFor();
  await copies.last().locator(".like").click();
  await copies.first().getByText("Like 1").waitFor();

  const countWithBoost = await profile.locator(".posts").textContent();
  assert.notEqual(countWithBoost, postCount);
  await copies.last().locator(".delete").click();
  await copies.first().waitFor({ state: "detached" });
  await profile.getByText(countWithBoost, { exact: true }).waitFor({ state: "detached" });
}
await checkDeletionRemovesBoosts();

async function checkLateFollowKeepsOtherProfile() {
  await openView("#user=3");
  await profile.getByText("stella").waitFor();
  const finishFollow = await holdRequest(page, "POST", "**/follow", () => page.click("#follow"));
  await openView("#user=2");
  await profile.getByText("bob").waitFor();

  // Record each name that the card shows, until a later change of this profile has been shown.
  await page.evaluate(() => {
    const name = document.querySelector("#profile .name");
    window.names = new Set();
    new MutationObserver(() => names.add(name.textContent)).observe(name, { childList: true });
  });
  await finishFollow();
  const label = await page.textContent("#follow");
  await page.click("#follow");
  await profile.getByRole("button", { name: label, exact: true }).waitFor({ state: "detached" });
  assert.deepEqual(await page.evaluate(() => [...names]), ["bob"]);
}
await checkLateFollowKeepsOtherProfile();

// Markup in a post, its content warning, or an upload must never become part of a page.
const attack =
  `"><img src=x onerror=alert(1)><script>alert(1)</script> ` +
  `http://a/"onfocus="alert(1)"autofocus="`;
const gif = Buffer.from(`GIF89a1111111,1111111111${attack}`);
const file = { name: "a.html", mimeType: "text/html", buffer: gif };
const upload = await (
  await page.request.post(`${url}/api/v1/media`, { multipart: { file, description: attack } })
).json();
await page.request.post(`${url}/api/v1/statuses`, {
  data: { status: attack, spoiler_text: attack, media_ids: [upload.id] },
});
await page.getByRole("button", { name: "Latest" }).click();
await firstArticle.locator("summary").getByText(attack).click();
assert.equal(await firstArticle.locator(".text").textContent(), attack);
assert.equal(await firstArticle.locator("script, [onerror], [onfocus]").count(), 0);
await page.goto(upload.url);
assert.equal(await page.locator("script, [onerror]").count(), 0);

// A web client on another site can use a token and read the `Link` header, but it cannot use the
// session cookie.
const { token } = await (await page.request.post(`${url}/account/tokens`)).json();
await page.goto(`${url.replace("127.0.0.1", "localhost")}/healthz`);
const callFromPage = (path, options) =>
  page.evaluate(
    async ([target, options]) => {
      const response = await fetch(target, options);
      return [response.status, response.headers.has("link")];
    },
    [`${url}/api/v1/${path}`, options],
  );
const headers = { authorization: `Bearer ${token}` };
assert.deepEqual(await callFromPage("timelines/home", { headers }), [200, true]);
assert.deepEqual(
  await callFromPage(`statuses/${mention.id}/favourite`, { method: "POST", headers }),
  [200, false],
);
await assert.rejects(callFromPage("timelines/home", { credentials: "include" }), /Failed to fetch/);
await browser.close();
console.log("passed");
