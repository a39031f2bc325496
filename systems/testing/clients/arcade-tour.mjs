// Signs in to the arcade once, and then visits each system, uses it, and returns to the arcade. It
// does this on a desktop and on a phone.
import assert from "node:assert/strict";
import { contentWidth, open } from "./browser.mjs";
import { chooseFiles, typeInto } from "./person.mjs";

const [url, token] = process.argv.slice(2);
const { browser, page: desktop } = await open(url);
const phone = await browser.newPage({
  viewport: { width: 390, height: 844 },
  isMobile: true,
  hasTouch: true,
  colorScheme: "dark",
  reducedMotion: "reduce",
});

// The main task that a user performs in each system. The first four work without signing in.
const mainTasks = {
  shortener: async (page) => {
    await typeInto(page.locator("#url"), "https://example.com/a/long/address");
    await page.click("form button");
    await page.locator("a.short").waitFor();
  },
  suggest: async (page) => {
    await typeInto(page.locator("input[name=q]"), "symp");
    await page.getByRole("option", { name: "symphony" }).first().waitFor();
  },
  limiter: async (page) => {
    await page.click("#click");
    await page.getByLabel("1 of 1 clicks pass").first().waitFor();
  },
  kv: async (page) => {
    await page.locator("#nodes .state").getByText("up").nth(4).waitFor();
    await typeInto(page.locator("#key"), "greeting");
    await page.click("#find button");
    await page.locator("#holders p").first().waitFor();
  },
  notify: async (page) => {
    await page.locator("header").getByText("live").waitFor();
    await page.click("#shipped");
    await page.locator("#app").getByText("is on its way").first().waitFor();
  },
  chat: async (page, text) => {
    await typeInto(page.locator(".phone").first().getByPlaceholder("Message"), text);
    await page.keyboard.press("Enter");
    await page
      .locator("li", { hasText: text })
      .locator("[data-state]:not([data-state=waiting])")
      .first()
      .waitFor();
  },
  feed: async (page, text) => {
    await page.locator("article").first().waitFor();
    await typeInto(page.locator("#text"), text);
    await page.click("#send");
    await page.locator("article").getByText(text).waitFor();
  },
  video: async (page) => {
    await page.getByRole("link", { name: "Test picture" }).first().click();
    await page.getByRole("button", { name: /^Like/ }).click();
    await page.getByRole("button", { name: page === desktop ? "Like · 1" : "Like · 0" }).waitFor();
  },
  files: async (page, text) => {
    await page.getByText("in sync").waitFor();
    await chooseFiles(page.locator("#choose"), {
      name: `${text}.txt`,
      mimeType: "text/plain",
      buffer: Buffer.from(text),
    });
    await page
      .getByRole("link", { name: `${text}.txt` })
      .first()
      .waitFor();
  },
  gateway: async (page) => {
    await page.locator("#upstreams").getByText("chat").first().waitFor();

    // Wait until something is drawn on both canvases.
    await page.waitForFunction(() => {
      const hasDrawing = (id) => {
        const canvas = document.getElementById(id);
        const pixels = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
        return pixels.data.some(Boolean);
      };
      return hasDrawing("flow") && hasDrawing("rates");
    });
  },
};

// In the long run, checks that all text has enough contrast. This covers both themes, because the
// desktop uses the light one and the phone uses the dark one.
async function checkContrast(page, name) {
  if (!process.env.VOUSSOIR_LONG) return;

  const { default: axeCore } = await import("axe-core");
  await page.evaluate(axeCore.source);
  const { violations } = await page.evaluate(() => axe.run({ runOnly: ["color-contrast"] }));
  const problems = violations.flatMap(({ nodes }) =>
    nodes.map((node) => `${name}: ${node.html}: ${node.failureSummary}`),
  );
  assert.deepEqual(problems, []);
}

// Checks that each text field accepts keystrokes.
async function checkTyping(page) {
  const fields = page.locator(":is(textarea, input:not([type]), input[type=search]):visible");
  // Begin with the last field, because a search box can hide the fields below it.
  for (const field of (await fields.all()).reverse()) await typeInto(field, "a b");
}

async function saveScreenshot(page, name) {
  if (!process.env.SCREENSHOTS) return;
  await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });
}

for (const [device, page] of Object.entries({ desktop, phone })) {
  page.setDefaultTimeout(90_000);

  await page.goto(`${url}#token=${token}`);
  await page.getByRole("button", { name: "Sign out" }).waitFor();
  // Turn the demo traffic off, because it would only slow the test down.
  await page.getByLabel("send traffic").uncheck();
  await page.locator("article").nth(9).waitFor();
  await saveScreenshot(page, `${device}-arcade`);
  await checkContrast(page, "arcade");

  for (const [name, performTask] of Object.entries(mainTasks)) {
    await page.locator(`[data-id=${name}] a`).click();
    await page.locator("#tour .primitive").first().waitFor();
    await performTask(page, `Hello from the ${device}`);

    assert.doesNotMatch(page.url(), /ticket/, "the ticket stays in the history");
    assert.equal(await contentWidth(page), page.viewportSize().width, name);
    assert(
      await page.locator("#tour").evaluate((header) => header.scrollWidth <= header.clientWidth),
      `the header of ${name} is cut off`,
    );
    await page.evaluate(() => scrollTo(0, 0));
    await saveScreenshot(page, `${device}-${name}`);
    await checkContrast(page, name);
    if (page === desktop) await checkTyping(page);

    await page.getByRole("link", { name: "voussoir arcade" }).click();
    await page.waitForURL(url);
    await page.getByRole("button", { name: "Sign out" }).waitFor();
    assert(!(await page.getByLabel("send traffic").isChecked()), "the traffic has started again");
  }

  // Wait for the next sample of the statistics, which includes our last requests. None of them
  // should have used up any of a system's error budget.
  await page.waitForTimeout(1500);
  await page.locator("article").nth(9).waitFor();
  await saveScreenshot(page, `${device}-end`);
  assert.deepEqual(
    await page.locator("article:not([data-id=gateway]) .budget").allTextContents(),
    Array(9).fill("100%"),
  );
  await page.close();
}

await browser.close();
console.log("passed");
