// Opens each page of the arcade, fails each of its first requests in turn, and checks that the page
// recovers without a reload. Some pages then also go through an outage while a user works.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { open } from "./browser.mjs";
import { typeInto } from "./person.mjs";
import { waitUntil } from "./wait.mjs";

const TIMEOUT_MS = 90_000;
// Together, these use all parts of the shared code: signing in, loads, pictures, and deadlines.
const SHORT_RUN = ["notify", "limiter", "shortener"];
const FAULTS = {
  "no answer": (route) => route.abort(),
  "status 503": (route) => route.fulfill({ status: 503, json: { detail: "Try later." } }),
};

const [arcadeUrl, token, consoleUrl, key] = process.argv.slice(2);
const urlOf = (system, path = "/") =>
  new URL(path, arcadeUrl.replace("127.0.0.1", `${system}.localhost`)).href;

const { browser, page: firstPage } = await open("about:blank");
await firstPage.close();

// Sends a request from a page, because only the browser resolves names such as `feed.localhost`.
function post(page, path, body) {
  const send = ([path, body]) => fetchJson(path, { method: "POST", body: JSON.stringify(body) });
  return page.evaluate(send, [path, body]);
}

async function signInTo(page, system) {
  await page.goto(urlOf(system, "/healthz"));
  const body = JSON.stringify({ name: "ada", password: "secret" });
  await page.evaluate((body) => fetch("/account/session", { method: "POST", body }), body);
  await page.goto(urlOf(system));
}

// Puts an item into the storage of each document but `about:blank`, which has none.
function store(page, storage, name, value) {
  const set = ([storage, name, value]) => location.host && window[storage].setItem(name, value);
  return page.addInitScript(set, [storage, name, value]);
}

const turnTrafficOff = (page) => store(page, "sessionStorage", "traffic", "off");
const rememberKey = (page) => store(page, "sessionStorage", "secret", key);

async function attachPicture(page, input) {
  const buffer = await readFile("../../feed/web/avatar.png");
  await page.locator(input).first().setInputFiles({ name: "a.png", mimeType: "image/png", buffer });
}

// Runs `action` and `check` while no request gets an answer, and then ends the outage.
async function duringOutage(page, action, check) {
  await page.route("**/*", FAULTS["no answer"]);
  await action();
  await page.getByText("The service does not answer.").first().waitFor();
  await check?.();
  await page.unroute("**/*");
}

// A browser cannot decode every picture that the server accepts, such as a HEIC photo.
async function checkLinkReplacesPicture(page, url) {
  await page.route(url, (route) => route.fulfill({ contentType: "image/heic", body: "photo" }));
  await page.reload();
  await page.getByRole("link", { name: "Download the attachment" }).first().waitFor();
}

// Bob is removed from a group while he is offline and writes to it.
async function checkRefusedMessageIsReported(page) {
  const bob = page.locator(".phone").nth(1);
  const { id } = await post(page, "/conversations", { title: "Masons", members: ["bob"] });
  await bob.getByLabel("All conversations").click();
  await bob.getByRole("button", { name: "Masons" }).click();

  const cut = () => setInterval(() => fetch("/demo/cut", { method: "POST" }), 300);
  const timer = await page.evaluate(cut);
  await bob.getByText("connecting").waitFor();
  await typeInto(bob.getByPlaceholder("Message"), "Still there?");
  await page.keyboard.press("Enter");

  const path = `/conversations/${id}/members/bob`;
  await page.evaluate((path) => fetchJson(path, { method: "DELETE" }), path);
  await page.evaluate((timer) => clearInterval(timer), timer);
  await bob.getByText("Conversations", { exact: true }).waitFor();
  await bob.getByText("“Still there?” was not sent.").waitFor();
}

// Each page `shows` an element for each of its selectors once it has loaded. `prepare` runs once,
// and can return the `url`. `work` checks more failures at the end.
const PAGES = {
  arcade: {
    url: `${arcadeUrl}#token=${token}`,
    prepare: turnTrafficOff,
    shows: ["#sign-out", "[data-id=files][data-state=running]"],
  },
  gateway: { url: consoleUrl, shows: ["#live[data-on=true]", "#upstreams :text('chat')"] },
  // This also covers signing in with a ticket.
  notify: {
    url: `${arcadeUrl}#open=notify`,
    async prepare(page) {
      await turnTrafficOff(page);
      await store(page, "localStorage", "token", token);
    },
    reset: (page) => page.context().clearCookies(),
    shows: ["#live[data-on=true]", "#zone", "#preferences .row", "#providers .row", "#sign-out"],
    async work(page) {
      await duringOutage(page, () => page.click("#sign-out"));
      await page.getByText("You are still signed in.", { exact: true }).waitFor();
    },
  },
  limiter: {
    url: urlOf("limiter"),
    shows: [".track[aria-label='15 of 19 clicks pass']", "#rules tr", "#port"],
    async work(page) {
      const checkLanesAreEmpty = async () => {
        assert.equal(await page.locator(".algorithm .track i").count(), 0);
      };
      await duringOutage(page, () => page.getByText("Steady clicks").click(), checkLanesAreEmpty);
      await page.getByLabel("of 15 clicks pass").first().waitFor();

      // A server that hangs is reported, too.
      await page.clock.install();
      await page.route("**/lanes", () => {}, { times: 1 });
      await Promise.all([page.waitForRequest("**/lanes"), page.getByText("Two bursts").click()]);
      await page.clock.fastForward(15_000);
      await page.getByLabel("15 of 19 clicks pass").waitFor();
    },
  },
  kv: {
    url: urlOf("kv"),
    shows: ["#live[data-on=true]", "#nodes tr", "#ring path"],
    async work(page) {
      await duringOutage(page, () => page.click("#repair"));
      await page.locator("#problem:empty").waitFor({ state: "attached" });
    },
  },
  chat: {
    url: urlOf("chat"),
    async prepare(page) {
      await signInTo(page, "chat");
      await page.locator(".phone[data-view=messages]").nth(1).waitFor();
      await attachPicture(page, "[type=file]");
      await page.locator("li img").nth(1).waitFor();
    },
    shows: ["[aria-label^=ada] li img", "[aria-label^=bob] li img", "#cut"],
    async work(page) {
      await checkLinkReplacesPicture(page, "**/attachments/*");
      await checkRefusedMessageIsReported(page);
    },
  },
  feed: {
    url: urlOf("feed"),
    async prepare(page) {
      await signInTo(page, "feed");
      await page.locator("article").first().waitFor();
      await attachPicture(page, "#files");
      await page.click("#send");
      await page.locator("article img").waitFor();
    },
    shows: ["article img", "aside", "#authors", "#sign-out"],
    async work(page) {
      const url = await page.locator("article img").evaluate((image) => image.src);
      await checkLinkReplacesPicture(page, url);
    },
  },
  "feed's consent": {
    async prepare(page) {
      await signInTo(page, "feed");
      const redirect_uri = "urn:ietf:wg:oauth:2.0:oob";
      const app = { client_name: "App", redirect_uris: redirect_uri };
      const { client_id } = await post(page, "/api/v1/apps", app);
      const query = new URLSearchParams({ client_id, redirect_uri, response_type: "code" });
      return urlOf("feed", `/oauth/authorize?${query}`);
    },
    shows: ["#allow"],
  },
  video: {
    url: urlOf("video"),
    async prepare(page) {
      await signInTo(page, "video");
      await post(page, "/videos/sample/comments", { text: "Nice" });
    },
    shows: ["#videos img", "#screen video", "#comments li", "#lists", "#sign-out"],
    async work(page) {
      const checkListIsEmpty = async () =>
        assert.equal(await page.locator("#videos li").count(), 0);
      await duringOutage(page, () => typeInto(page.locator("#search"), "zz"), checkListIsEmpty);
      await page.locator("#none").waitFor();
    },
  },
  files: {
    url: urlOf("files"),
    prepare: (page) => signInTo(page, "files"),
    shows: ["#live[data-on=true]", "#usage", "#sign-out"],
  },
  shortener: {
    url: urlOf("shortener"),
    async prepare(page) {
      await page.goto(urlOf("shortener"));
      await typeInto(page.locator("#url"), "example.com");
      await page.keyboard.press("Enter");
      await page.locator("article").waitFor();
    },
    shows: ["article img"],
  },
  "shortener's statistics": {
    async prepare(page) {
      await page.goto(urlOf("shortener"));
      const { code } = await post(page, "/shorten", { url: "https://example.com/" });
      return urlOf("shortener", `/${code}+`);
    },
    shows: ["#short", "#qr"],
  },
  "shortener's team": { url: urlOf("shortener", "/team"), prepare: rememberKey, shows: ["#count"] },
  "suggest's moderation": {
    url: urlOf("suggest", "/moderation"),
    prepare: rememberKey,
    shows: ["#blocks"],
  },
};

// Runs in the page, and returns whether it shows no error, and all of its pictures and videos.
function looksHealthy() {
  const visible = (selector) =>
    [...document.querySelectorAll(selector)].filter((node) => node.checkVisibility());
  return (
    visible("p.error, pre.error").every((place) => !place.textContent) &&
    visible("img").every((image) => image.naturalWidth > 0) &&
    visible("video").every((video) => video.videoWidth > 0)
  );
}

async function waitUntilLoaded(page, shows) {
  for (const selector of shows) await page.locator(selector).first().waitFor();
  await page.waitForFunction(looksHealthy, null, { polling: 50 });
}

// Returns a text such as `GET /videos`, or `null` for a request that the page's script neither makes
// nor notices: the document, the parts of a video, and the check for the end of an outage.
function describe(request) {
  const { protocol, pathname } = new URL(request.url());
  const isOwn = protocol === "http:" && !/^\/readyz$|\.m4s$|media_\d+\.m3u8$/.test(pathname);
  return isOwn && !request.isNavigationRequest() ? `${request.method()} ${pathname}` : null;
}

async function checkPage(name, { url, prepare, reset, shows, work }) {
  const page = await browser.newPage({ reducedMotion: "reduce" });
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on("pageerror", (error) => assert.fail(`${name}: ${error.stack}`));
  const preparedUrl = await prepare?.(page);

  // Loads the page, fails the first request that is like `target`, and returns all requests.
  async function load(target, fail) {
    await page.goto("about:blank");
    await reset?.(page);

    const requests = [];
    await page.route("**/*", (route) => {
      const request = describe(route.request());
      const isTarget = request === target && !requests.includes(target);
      if (request) requests.push(request);
      return isTarget ? fail(route) : route.continue();
    });
    await page.goto(url ?? preparedUrl, { waitUntil: "commit" });

    const isRepeated = () => requests.filter((request) => request === target).length > 1;
    if (target) await waitUntil("the page repeats it", isRepeated, { timeoutMs: TIMEOUT_MS });
    await waitUntilLoaded(page, shows);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    return requests;
  }

  const targets = [...new Set(await load())];
  assert.ok(targets.length > 0, `${name} sends no request`);

  // The short run takes turns with the faults.
  const faults = Object.entries(FAULTS);
  for (const [index, target] of targets.entries()) {
    const chosen = process.env.VOUSSOIR_LONG ? faults : [faults[index % faults.length]];
    for (const [fault, fail] of chosen) {
      await load(target, fail).catch((cause) => {
        throw new Error(`${name} does not recover from ${fault} for ${target}`, { cause });
      });
    }
  }

  await work?.(page);
  await page.close();
}

// The pages often wait for their next attempt, so check two at a time.
const remaining = Object.entries(PAGES).filter(
  ([name]) => process.env.VOUSSOIR_LONG || SHORT_RUN.includes(name),
);
async function checkRemainingPages() {
  while (remaining.length > 0) await checkPage(...remaining.shift());
}
await Promise.all([checkRemainingPages(), checkRemainingPages()]);
await browser.close();
console.log("passed");
