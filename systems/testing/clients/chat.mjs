// Uses the chat with the client of Centrifugo. Ada loses her connection while Bob writes, usually to another node.
import assert from "node:assert/strict";
import { Centrifuge } from "centrifuge";
import { WebSocket } from "ws";

setTimeout(() => assert.fail("the script took too long"), 90_000).unref();
const [url, otherUrl, adaToken, bobToken, id] = process.argv.slice(2);
const channel = `chat:${id}`;
const [ada, bob] = [
  [url, adaToken],
  [otherUrl, bobToken],
].map(
  ([url, token]) =>
    new Centrifuge(`${url.replace("http", "ws")}/connection/websocket`, {
      websocket: WebSocket,
      token,
      timeout: 30_000,
      maxReconnectDelay: 1000,
    }),
);
const until = async (condition) => {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 20));
};
const say = (client, text) => client.publish(channel, { client_id: text, text });

const received = [];
const recovered = [];
let receipts = {};
const chat = ada.newSubscription(channel);
chat.on("publication", ({ offset, info, data }) =>
  received.push(`${offset} ${info.user} ${data.text}`),
);
chat.on("subscribed", (context) => recovered.push(context.recovered)).subscribe();
bob
  .newSubscription(`receipts:${id}`)
  .on("publication", ({ data }) => (receipts = data))
  .subscribe();
bob.connect();
await say(bob, "early");
ada.connect();
await until(() => receipts.delivered === 1);

// The cut drops all sockets of the node. If Bob uses it too, he must notice that before he publishes.
const victims = url === otherUrl ? [ada, bob] : [ada];
const noticed = victims.map(
  (client) => new Promise((resolve) => client.once("connecting", resolve)),
);
await fetch(`${url}/demo/cut`, {
  method: "POST",
  headers: { authorization: `Bearer ${adaToken}` },
});
await Promise.all(noticed);
for (const text of ["a", "b", "b", "c"]) await say(bob, text);
await say(ada, "back");
await until(() => received.length >= 5);
assert.deepEqual(received, ["1 p0 early", "2 p0 a", "3 p0 b", "4 p0 c", "5 ada back"]);
assert.deepEqual(recovered, [false, true]);

await ada.rpc("read", { channel, offset: 4 });
await until(() => receipts.read === 4);
const { publications } = await chat.history({ limit: 2, reverse: true });
assert.deepEqual(
  publications.map(({ data }) => data.text),
  ["back", "c"],
);
assert.equal((await chat.presence()).clients.ada.user, "ada");
await assert.rejects(ada.history("chat:@p0"), { code: 103 });

await fetch(`${url}/conversations/${id}/members/ada`, {
  method: "DELETE",
  headers: { authorization: `Bearer ${adaToken}` },
});
await until(() => chat.state === "unsubscribed");
[ada, bob].forEach((client) => client.disconnect());
console.log("passed");
