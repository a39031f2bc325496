// Prints the address of the suite's origin server, reads the URL of a cache in front of it, and prints the score.
// The package's own server would listen on all interfaces.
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
  // Some tests have lifetimes of 1 s, which a busy machine exceeds with the default of 100 concurrent tests.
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
  const others = ids.filter((id) => determineTestResult(suites, id, results)[2] !== "✅");

  console.log(`${kind}: ${ids.length - others.length} of ${ids.length}`);
  for (const id of kind === "required" ? others : []) {
    console.log(
      `  ${id}: ${results[id] === true ? "depends on a test that fails" : results[id][1]}`,
    );
  }
}
