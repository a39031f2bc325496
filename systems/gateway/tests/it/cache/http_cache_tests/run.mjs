// Runs the http-cache-tests suite. It prints the address of the suite's origin server, reads the
// URL of a cache in front of that server from stdin, and prints the score. It starts the origin
// server itself, because the package's own server would listen on all interfaces.
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

import { getResults, runTests } from "http-cache-tests/client/runner.mjs";
import { determineTestResult } from "http-cache-tests/lib/display.mjs";
import config from "http-cache-tests/server/handle-config.mjs";
import state from "http-cache-tests/server/handle-state.mjs";
import test from "http-cache-tests/server/handle-test.mjs";
import suites from "http-cache-tests/tests/index.mjs";
import fetch from "node-fetch";

const origin = createServer((request, response) => {
  const [, handler, ...path] = new URL(request.url, "http://origin").pathname.split("/");
  const handle = { config, state, test }[handler] ?? (() => response.writeHead(404).end());
  handle(path, request, response);
});
await once(origin.listen(0, "127.0.0.1"), "listening");
console.log(`127.0.0.1:${origin.address().port}`);

const cache = (await text(process.stdin)).trim();
if (cache) {
  // Run only 25 tests at a time. Some responses are fresh for only 1 s, and with the default of 100
  // concurrent tests, they would expire too early on a busy machine.
  await runTests(suites, fetch, false, cache, 25);
  report("required");
  report("optimal");
}
process.exit();

// A test counts only if the tests that it depends on have passed, too.
function report(kind) {
  const results = getResults();
  const tests = suites.flatMap((suite) => suite.tests);
  const ids = tests
    .filter((test) => (test.kind ?? "required") === kind && !test.browser_only)
    .map((test) => test.id);
  const failedIds = ids.filter((id) => determineTestResult(suites, id, results)[2] !== "✅");

  console.log(`${kind}: ${ids.length - failedIds.length} of ${ids.length}`);
  if (kind !== "required") return;

  for (const id of failedIds) {
    const reason = results[id] === true ? "depends on a test that fails" : results[id][1];
    console.log(`  ${id}: ${reason}`);
  }
}
