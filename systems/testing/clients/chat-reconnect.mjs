// Checks that Centrifugo's client, with its default options, recovers quickly and misses no message
// when it follows 200 conversations and loses its connection 12 times.
import assert from "node:assert/strict";
import { Centrifuge } from "centrifuge";
import { WebSocket } from "ws";
import { waitUntil } from "./wait.mjs";

const [url, adaToken, bobToken] = process.argv.slice(2);
const waitUpTo10s = (what, condition) =>
  waitUntil(what, condition, { timeoutMs: 10_000, intervalMs: 10 });

const ids = [];
const body = JSON.stringify({ title: "Group", members: ["p1"] });
while (ids.length < 200) {
  const response = await fetch(`${url}/conversations`, {
    method: "POST",
    headers: { authorization: `Bearer ${adaToken}` },
    body,
  });
  assert.equal(response.status, 200);
  ids.push((await response.json()).id);
}

// Record Bob's sockets, so that the test can cut his connection.
const sockets = [];
class RecordedSocket extends WebSocket {
  constructor(...parameters) {
    super(...parameters);
    sockets.push(this);
  }
}

const address = `${url.replace("http", "ws")}/connection/websocket`;
const ada = new Centrifuge(address, { token: adaToken, websocket: WebSocket, timeout: 30_000 });
const bob = new Centrifuge(address, { token: bobToken, websocket: RecordedSocket });

const received = [];
const subscriptions = ids
  .flatMap((id) => [`chat:${id}`, `receipts:${id}`])
  .map((channel) => bob.newSubscription(channel));
for (const subscription of subscriptions) {
  subscription.on("publication", ({ data }) => {
    if (data.text) received.push(data.text);
  });
  subscription.subscribe();
}
const isSubscribed = () => subscriptions.every(({ state }) => state === "subscribed");

ada.connect();
bob.connect();
await waitUpTo10s("all channels are subscribed", isSubscribed);

const reconnectTimes = [];
const sent = [];
for (let round = 0; round < 12; round++) {
  const reconnecting = new Promise((resolve) => bob.once("connecting", resolve));
  sockets.at(-1).terminate();
  await reconnecting;

  sent.push(`line ${round}`);
  const [time] = await Promise.all([
    waitUpTo10s(`reconnect ${round + 1} is complete`, isSubscribed),
    ada.publish(`chat:${ids[round * 17]}`, { client_id: "1", text: sent.at(-1) }),
  ]);
  reconnectTimes.push(time);
  await waitUpTo10s("the missed message has arrived", () => received.length === sent.length);
}
assert.deepEqual(received, sent);

// The `send` command has no id and gets no reply. The server must not close the connection because
// of it, so Bob still has only his first socket and one for each of the 12 reconnects.
await bob.send({ typing: true });
await subscriptions[0].publish({ client_id: "1", text: "back" });
assert.equal(sockets.length, 13);

// The server does not support Protobuf. It tells such a client why, with a code that stops the
// client from reconnecting.
const { Centrifuge: ProtobufClient } = await import("centrifuge/build/protobuf");
const protobufClient = new ProtobufClient(address, { token: bobToken, websocket: WebSocket });
const { code, reason } = await new Promise((resolve) =>
  protobufClient.once("disconnected", resolve).connect(),
);
assert.ok(code === 3501 && reason.includes("Protobuf"), reason);

ada.disconnect();
bob.disconnect();
console.log(`milliseconds until all 400 channels were back: ${reconnectTimes}`);
console.log("passed");
