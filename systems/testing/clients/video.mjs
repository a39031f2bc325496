// What the scripts for the video service share.
import assert from "node:assert/strict";

// Waits until a condition holds for the last player of a page, which is the visible one.
// Unlike `waitForFunction`, it needs no `eval`, which the page forbids.
export async function until(page, condition) {
  for (
    const end = Date.now() + 90_000;
    !(await page.locator("video").last().evaluate(condition));
  ) {
    assert.ok(Date.now() < end, `timed out waiting until ${condition}`);
    await page.waitForTimeout(100);
  }
}
