// A map in Chromium cancels its requests for tiles while the link delivers nothing, as after a lost packet.
// Meanwhile, a POST is in flight on the same HTTP/2 connection. Arguments: the proxy's address and port for TLS.
import assert from "node:assert/strict";
import { once } from "node:events";
import net from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "./browser.mjs";

const [host, port] = process.argv.slice(2);
const STEPS = 25;
const TILES = 12;

const toProxy = [];
const link = net.createServer({ noDelay: true }, (fromBrowser) => {
  const socket = net.connect({ host, port: Number(port), noDelay: true });
  toProxy.push(socket);
  fromBrowser.on("error", () => socket.destroy()).on("data", (data) => socket.write(data));
  socket.on("error", () => fromBrowser.destroy()).pipe(fromBrowser);
});
await once(link.listen(0, "127.0.0.1"), "listening");

const heldBytes = () => toProxy.reduce((sum, socket) => sum + socket.writableLength, 0);
const { browser, page } = await open(`https://localhost:${link.address().port}/`, [
  "--ignore-certificate-errors",
]);

await page.evaluate(async () => {
  window.order = fetch("/order", { method: "POST", body: "{}" }).then(
    (response) => response.status,
  );
  await fetch("/until-ordered");
});

toProxy.forEach((socket) => socket.cork());
for (let step = 0; step < STEPS; step++) {
  const before = heldBytes();
  await page.evaluate(
    ([step, tiles]) => {
      window.tiles?.abort();
      const { signal } = (window.tiles = new AbortController());
      for (let tile = 0; tile < tiles; tile++)
        fetch(`/tile/${step}/${tile}`, { signal }).catch(() => {});
    },
    [step, TILES],
  );

  // A request that is canceled before Chromium has sent it would test nothing. Each one takes at least 40 bytes.
  for (let waited = 0; heldBytes() < before + 40 * TILES; waited += 10) {
    assert(waited < 30_000, "Chromium sends no requests");
    await sleep(10);
  }
}
toProxy.forEach((socket) => socket.uncork());

const status = await page.evaluate(async () => {
  await fetch("/finish-order");
  return window.order;
});
assert.equal(status, 200);

await browser.close();
console.log("passed");
process.exit();
