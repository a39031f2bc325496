// Opens more conversations with the client of the chat's page than one socket can follow.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { runInNewContext } from "node:vm";
import { WebSocket } from "ws";

setTimeout(() => assert.fail("the script took too long"), 150_000);
const [origin, token] = process.argv.slice(2);
const files = ["../../common/src/page/shared.js", "../../chat/web/client.js"];
const source = files.map((file) => readFileSync(new URL(file, import.meta.url))).join("");
const Client = runInNewContext(`${source}; Client`, {
  WebSocket,
  setTimeout,
  clearTimeout,
  location: { origin },
  sessionStorage: { getItem: () => null },
  fetch: (path, options) => fetch(origin + path, options),
});
const client = new Client("ada", token, {
  changed() {},
  failed: ({ message }) => assert.fail(message),
});

const ids = [];
const body = JSON.stringify({ title: "Group", members: [] });
while (ids.length < 260)
  ids.push((await client.json("/conversations", { method: "POST", body })).id);
for (const id of ids) {
  client.follow(id);
  while (!client.conversations.get(id)?.epoch)
    await new Promise((resolve) => setTimeout(resolve, 20));
}
console.log("passed");
process.exit();
