// Checks that canceled requests do not break a POST that is in flight on the same HTTP/2
// connection. Like a map that is being dragged, Chromium requests tiles and cancels them, while a
// relay holds back its data, as a network does after a lost packet. The arguments are the gateway's
// address and its TLS port.
import assert from "node:assert/strict";
import { once } from "node:events";
import net from "node:net";
import { open } from "./browser.mjs";
import { waitUntil } from "./wait.mjs";

const [host, port] = process.argv.slice(2);
const STEPS = 25;
const TILES = 12;

const socketsToGateway = [];
const relay = net.createServer({ noDelay: true }, (fromBrowser) => {
  const socket = net.connect({ host, port: Number(port), noDelay: true });
  socketsToGateway.push(socket);
  fromBrowser.on("error", () => socket.destroy()).on("data", (data) => socket.write(data));
  socket.on("error", () => fromBrowser.destroy()).pipe(fromBrowser);
});
await once(relay.listen(0, "127.0.0.1"), "listening");

const heldBytes = () => socketsToGateway.reduce((sum, socket) => sum + socket.writableLength, 0);
const { browser, page } = await open(`https://localhost:${relay.address().port}/`, [
  "--ignore-certificate-errors",
]);

await page.evaluate(async () => {
  window.order = fetch("/order", { method: "POST", body: "{}" }).then(
    (response) => response.status,
  );
  await fetch("/until-ordered");
});

for (const socket of socketsToGateway) socket.cork();
for (let step = 0; step < STEPS; step++) {
  const before = heldBytes();
  await page.evaluate(
    ([step, tiles]) => {
      window.tiles?.abort();
      window.tiles = new AbortController();
      const { signal } = window.tiles;
      for (let tile = 0; tile < tiles; tile++) {
        fetch(`/tile/${step}/${tile}`, { signal }).catch(() => {});
      }
    },
    [step, TILES],
  );

  // Wait until Chromium has sent the requests, which take at least 40 bytes each. Canceling a
  // request that was never sent would test nothing.
  await waitUntil("Chromium has sent the requests", () => heldBytes() >= before + 40 * TILES);
}
for (const socket of socketsToGateway) socket.uncork();

const status = await page.evaluate(async () => {
  await fetch("/finish-order");
  return window.order;
});
assert.equal(status, 200);

await browser.close();
console.log("passed");
process.exit();
