// Starts the Chromium of this machine.
import { accessSync } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium } from "playwright-core";

const names = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];
const files = names.flatMap((name) =>
  process.env.PATH.split(delimiter).map((folder) => join(folder, name)),
);
const exists = (file) => {
  try {
    accessSync(file);
    return true;
  } catch {
    return false;
  }
};

// Opens a page, and fails if the page logs an error.
export async function open(url, args = []) {
  const browser = await chromium.launch({ executablePath: files.find(exists), args });
  // Without a graphics card, the endless animation of the status would keep a core busy.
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
