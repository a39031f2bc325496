// Checks that the client of the chat's page can open any conversation, even if the user has more
// conversations than one WebSocket can subscribe to.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { runInNewContext } from "node:vm";
import { WebSocket } from "ws";
import { waitUntil } from "./wait.mjs";

setTimeout(() => assert.fail("the script took too long"), 150_000);
const [origin, token] = process.argv.slice(2);

// Run the page's own scripts in Node.js, with stand-ins for the browser's globals.
const files = ["../../common/src/page/shared.js", "../../chat/web/client.js"];
const source = files.map((file) => readFileSync(new URL(file, import.meta.url))).join("");
const Client = runInNewContext(`${source}; Client`, {
  AbortController,
  AbortSignal,
  WebSocket,
  setTimeout,
  clearTimeout,
  addEventListener() {},
  document: { querySelectorAll: () => [] },
  location: { origin },
  sessionStorage: { getItem: () => null },
  fetch: (path, options) => fetch(origin + path, options),
});
const client = new Client("ada", token, {
  onChange() {},
  onError: ({ message }) => assert.fail(message),
});

const ids = [];
const body = JSON.stringify({ title: "Group", members: [] });
while (ids.length < 260) {
  const { id } = await client.fetchJson("/conversations", { method: "POST", body });
  ids.push(id);
}

// A conversation gets its `epoch` when the server confirms the subscription.
for (const id of ids) {
  client.follow(id);
  await waitUntil(`${id} is subscribed`, () => client.conversations.get(id)?.epoch);
}
console.log("passed");
process.exit();
