// Looks at the example on the page of the rate limiter, and presses its button, on a desktop and on a phone.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const redisIsDown = process.argv.includes("--redis-is-down");
const [url, pictures] = process.argv.slice(2).filter((argument) => !argument.startsWith("--"));
const { browser, page: desktop } = await open(url);
const phone = await browser.newPage({
  viewport: { width: 390, height: 844 },
  isMobile: true,
  hasTouch: true,
  colorScheme: "dark",
});
await phone.goto(url);

for (const [name, page, press] of [
  ["desktop", desktop, "click"],
  ["phone", phone, "tap"],
]) {
  const lane = (name) => page.locator(".algorithm", { hasText: name });
  await lane("Fixed window").locator(".peak").getByText("10").waitFor();
  assert.equal(await lane("Sliding log").locator(".peak").textContent(), "5");

  await page[press]("#click");
  await lane("Sliding log").getByLabel("1 of 1 clicks pass").waitFor();
  // A new round, with clicks that are fast however slow this machine is.
  await page.getByText("Steady clicks")[press]();
  await page.locator("#click").evaluate((button) => {
    for (let count = 0; count < 8; count++) button.click();
  });
  await lane("Sliding log").getByLabel("5 of 8 clicks pass").waitFor();
  await page.getByText(/would deny [1-9]/).waitFor();
  await page
    .getByText(
      redisIsDown
        ? "Redis is down, so this node falls back to local counts."
        : "This node counts in its memory.",
    )
    .waitFor();
  assert.equal(await page.locator("#outage").isVisible(), redisIsDown);

  await page.getByText("Two bursts")[press]();
  await lane("Fixed window").getByLabel("15 of 19 clicks pass").waitFor();
  assert.ok(
    (await page.evaluate(() => document.documentElement.scrollWidth)) <= page.viewportSize().width,
  );
  if (pictures) await page.screenshot({ path: `${pictures}/${name}.png`, fullPage: true });
}
await browser.close();
console.log("passed");
