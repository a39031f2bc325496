// A helper for the scripts that test the video service.
import { waitUntil } from "./wait.mjs";

// Waits until a condition holds for the last `<video>` element of a page, which is the visible one.
// Playwright's `waitForFunction` would need `eval`, which the page's security policy forbids.
export function waitForVideo(page, condition) {
  const video = page.locator("video").last();
  return waitUntil(`${condition}`, () => video.evaluate(condition), { intervalMs: 100 });
}
