// Uses the chat with Centrifugo's JavaScript client. Ada loses her connection while Bob sends
// messages. In most tests, the two are connected to different nodes.
import assert from "node:assert/strict";
import { Centrifuge } from "centrifuge";
import { WebSocket } from "ws";
import { waitUntil } from "./wait.mjs";

setTimeout(() => assert.fail("the script took too long"), 90_000).unref();
const [url, otherUrl, adaToken, bobToken, id] = process.argv.slice(2);
const channel = `chat:${id}`;

function createClient(nodeUrl, token) {
  return new Centrifuge(`${nodeUrl.replace("http", "ws")}/connection/websocket`, {
    websocket: WebSocket,
    token,
    timeout: 30_000,
    maxReconnectDelay: 1000,
  });
}

const ada = createClient(url, adaToken);
const bob = createClient(otherUrl, bobToken);
const sendMessage = (client, text) => client.publish(channel, { client_id: text, text });

const received = [];
const recovered = [];
let receipts = {};
const chat = ada.newSubscription(channel);
chat.on("publication", ({ offset, info, data }) =>
  received.push(`${offset} ${info.user} ${data.text}`),
);
chat.on("subscribed", (context) => recovered.push(context.recovered)).subscribe();

const bobsReceipts = bob.newSubscription(`receipts:${id}`);
bobsReceipts.on("publication", ({ data }) => {
  receipts = data;
});
bobsReceipts.subscribe();

bob.connect();
await sendMessage(bob, "early");
ada.connect();
await waitUntil("the first message is delivered", () => receipts.delivered === 1);

// `/demo/cut` drops all sockets of Ada's node. If Bob uses the same node, wait until his client has
// noticed that too, so that he does not publish on the dead connection.
const affectedClients = url === otherUrl ? [ada, bob] : [ada];
const reconnecting = affectedClients.map(
  (client) => new Promise((resolve) => client.once("connecting", resolve)),
);
await fetch(`${url}/demo/cut`, {
  method: "POST",
  headers: { authorization: `Bearer ${adaToken}` },
});
await Promise.all(reconnecting);

// "b" is sent twice with the same `client_id`, so the server must store it only once.
for (const text of ["a", "b", "b", "c"]) await sendMessage(bob, text);
await sendMessage(ada, "back");
await waitUntil("Ada has all five messages", () => received.length >= 5);
assert.deepEqual(received, ["1 p0 early", "2 p0 a", "3 p0 b", "4 p0 c", "5 ada back"]);
assert.deepEqual(recovered, [false, true]);

await ada.rpc("read", { channel, offset: 4 });
await waitUntil("Bob has the read receipt", () => receipts.read === 4);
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
await waitUntil("Ada is unsubscribed", () => chat.state === "unsubscribed");

ada.disconnect();
bob.disconnect();
console.log("passed");
