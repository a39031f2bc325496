// Helpers for the scripts that drive the installed Chromium through Playwright.
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium } from "playwright-core";

const CHROMIUM_NAMES = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];

function findChromium() {
  const folders = process.env.PATH.split(delimiter);
  const candidates = CHROMIUM_NAMES.flatMap((name) => folders.map((folder) => join(folder, name)));
  return candidates.find((file) => existsSync(file));
}

// Starts Chromium with the command-line arguments `args`, and opens a page. An uncaught exception
// in the page fails the script, while errors in the page's console are only printed.
export async function open(url, args = []) {
  const browser = await chromium.launch({ executablePath: findChromium(), args });

  // Turn animations off. Without a graphics card, an endless one would keep a core busy.
  const page = await browser.newPage({
    viewport: { width: 1100, height: 760 },
    reducedMotion: "reduce",
  });
  page.on("pageerror", (error) => {
    throw error;
  });
  page.on("console", (message) => {
    if (message.type() === "error") console.log(`the page logged: ${message.text()}`);
  });

  await page.goto(url);
  return { browser, page };
}

// Returns the width of the page's content in pixels. If that exceeds the width of the viewport,
// users have to scroll sideways.
export function contentWidth(page) {
  return page.evaluate(() => document.documentElement.scrollWidth);
}
