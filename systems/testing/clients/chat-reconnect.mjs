// The client of Centrifugo, with its default options, follows 200 conversations and loses its connection 12 times.
import assert from "node:assert/strict";
import { Centrifuge } from "centrifuge";
import { WebSocket } from "ws";

const [url, adaToken, bobToken] = process.argv.slice(2);
const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));
async function within10s(what, condition) {
  const start = Date.now();
  for (; !condition(); await pause(10))
    assert.ok(Date.now() - start < 10_000, `${what} took more than 10 s`);
  return Date.now() - start;
}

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
  subscription.on("publication", ({ data }) => data.text && received.push(data.text)).subscribe();
}
const isSubscribed = () => subscriptions.every(({ state }) => state === "subscribed");
[ada, bob].forEach((client) => client.connect());
await within10s("subscribing", isSubscribed);

const times = [];
const sent = [];
for (let round = 0; round < 12; round++) {
  const noticed = new Promise((resolve) => bob.once("connecting", resolve));
  sockets.at(-1).terminate();
  await noticed;

  sent.push(`line ${round}`);
  const [time] = await Promise.all([
    within10s(`reconnect ${round + 1}`, isSubscribed),
    ada.publish(`chat:${ids[round * 17]}`, { client_id: "1", text: sent.at(-1) }),
  ]);
  times.push(time);
  await within10s("the missed message", () => received.length === sent.length);
}
assert.deepEqual(received, sent);

// `send` has no id and no reply, and must not end the connection.
await bob.send({ typing: true });
await subscriptions[0].publish({ client_id: "1", text: "back" });
assert.equal(sockets.length, 13);

// A client that speaks Protobuf learns why it cannot connect, and does not try again.
const { Centrifuge: Protobuf } = await import("centrifuge/build/protobuf");
const other = new Protobuf(address, { token: bobToken, websocket: WebSocket });
const { code, reason } = await new Promise((resolve) =>
  other.once("disconnected", resolve).connect(),
);
assert.ok(code === 3501 && reason.includes("Protobuf"), reason);

[ada, bob].forEach((client) => client.disconnect());
console.log(`milliseconds until all 400 channels were back: ${times}`);
console.log("passed");
