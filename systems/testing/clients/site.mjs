// Helpers for tests in which pages have host names of their own. These pages use plain HTTP, so
// browsers send no `Sec-Fetch-Site` header to them.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { open } from "./browser.mjs";
import { typeInto } from "./person.mjs";

// Replaces the loopback address in a URL with a host name. The browser of `openWithTestSites`
// resolves all names that end in `.test` to this machine.
export const withHostName = (url, name) => url.replace("127.0.0.1", name);

// Serves the same HTML at `http://shop.test` and `http://evil.test`, and opens a browser. The
// browser has an ordinary user agent, so that the systems do not take it for a bot.
export async function openWithTestSites(html) {
  const server = createServer((_, response) =>
    response.setHeader("content-type", "text/html; charset=utf-8").end(`<!doctype html>${html}`),
  );
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const address = `127.0.0.1:${server.address().port}`;
  const hostRules = `MAP shop.test ${address}, MAP evil.test ${address}, MAP *.test 127.0.0.1`;
  return open("about:blank", [
    `--host-resolver-rules=${hostRules}`,
    "--no-proxy-server",
    "--user-agent=Mozilla/5.0 Chrome/140",
  ]);
}

// Checks that a sign-in form refuses keys that are not ASCII, such as those typed with the wrong
// keyboard layout. Browsers cannot send most of them in a header, so a page that stored such a key
// would look signed in, and would report each failed request as an outage.
export async function checkNonAsciiKeysAreRefused(page) {
  for (const key of ["ключ", "clé", "key🔑"]) {
    await typeInto(page.locator("#key"), key);
    await page.press("#key", "Enter");
    assert.equal(await page.evaluate(() => sessionStorage.secret), undefined, key);
    assert.notEqual(await page.locator("#key").evaluate((field) => field.validationMessage), "");
    assert.ok(await page.getByRole("button", { name: "Sign out" }).isHidden());
  }
}

// Saves one screenshot for a desktop and one for a phone in dark mode, if the environment variable
// `PICTURES` names a directory.
export async function saveScreenshots(page, name) {
  if (!process.env.PICTURES) return;
  for (const [width, colorScheme] of [
    [380, "dark"],
    [1100, "light"],
  ]) {
    await page.setViewportSize({ width, height: 760 });
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    await page.screenshot({ path: `${process.env.PICTURES}/${name}-${colorScheme}.png` });
  }
}
