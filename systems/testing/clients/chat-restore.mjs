// Keeps the client of Centrifugo running while the test restores a backup of the chat.
import assert from "node:assert/strict";
import { Centrifuge } from "centrifuge";
import { WebSocket } from "ws";

setTimeout(() => assert.fail("the script took too long"), 90_000).unref();
const [url, token, id] = process.argv.slice(2);
const options = { websocket: WebSocket, token, timeout: 30_000, maxReconnectDelay: 1000 };
const client = new Centrifuge(`${url.replace("http", "ws")}/connection/websocket`, options);
const chat = client.newSubscription(`chat:${id}`);
const next = (event) => new Promise((resolve) => chat.once(event, resolve));
const say = (text) => chat.publish({ client_id: text, text });
let connections = 0;
client.on("connected", () => connections++).connect();
chat.subscribe();
await Promise.all([next("publication"), say("lost")]);

// The test kills the server when it sees this message.
say("restore now").catch(() => {});
const { wasRecovering, recovered } = await next("subscribed");
assert.ok(wasRecovering && !recovered);
assert.deepEqual(
  (await chat.history({ limit: 10 })).publications.map(({ data }) => data.text),
  ["a", "b", "c"],
);
await Promise.all([
  new Promise((resolve) => chat.on("publication", ({ offset }) => offset === 4 && resolve())),
  say("d"),
]);
assert.equal(connections, 2);
client.disconnect();
console.log("passed");
