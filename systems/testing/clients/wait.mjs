// Lets a script wait for a condition, with a deadline.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

// Checks `condition`, which may be async, until it holds, and returns how many milliseconds that
// took. If the condition does not hold in time, this fails with a message that names `what`.
export async function waitUntil(what, condition, { timeoutMs = 90_000, intervalMs = 20 } = {}) {
  const start = Date.now();
  while (!(await condition())) {
    assert.ok(Date.now() - start < timeoutMs, `timed out waiting until ${what}`);
    await sleep(intervalMs);
  }
  return Date.now() - start;
}
