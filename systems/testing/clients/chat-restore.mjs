// Keeps Centrifugo's client running while the Rust test restores a backup of the chat.
import assert from "node:assert/strict";
import { Centrifuge } from "centrifuge";
import { WebSocket } from "ws";

setTimeout(() => assert.fail("the script took too long"), 90_000).unref();
const [url, token, id] = process.argv.slice(2);
const options = { websocket: WebSocket, token, timeout: 30_000, maxReconnectDelay: 1000 };
const client = new Centrifuge(`${url.replace("http", "ws")}/connection/websocket`, options);
const chat = client.newSubscription(`chat:${id}`);
const nextEvent = (event) => new Promise((resolve) => chat.once(event, resolve));
const sendMessage = (text) => chat.publish({ client_id: text, text });

let connections = 0;
client.on("connected", () => connections++);
client.connect();
chat.subscribe();
await Promise.all([nextEvent("publication"), sendMessage("lost")]);

// This message tells the Rust test to kill the server and restore the backup. The client must then
// learn that it cannot recover from its old position.
sendMessage("restore now").catch(() => {});
const { wasRecovering, recovered } = await nextEvent("subscribed");
assert.ok(wasRecovering && !recovered);
assert.deepEqual(
  (await chat.history({ limit: 10 })).publications.map(({ data }) => data.text),
  ["a", "b", "c"],
);

// The next message follows the three restored ones.
const fourthMessage = new Promise((resolve) => {
  chat.on("publication", ({ offset }) => {
    if (offset === 4) resolve();
  });
});
await Promise.all([fourthMessage, sendMessage("d")]);
assert.equal(connections, 2);
client.disconnect();
console.log("passed");
