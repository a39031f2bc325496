// Uses the key-value store with ioredis, with one connection to each of two nodes.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";

const [firstNode, secondNode] = process.argv
  .slice(2)
  .map((address) => new Redis(`redis://${address}`));
assert.equal(await firstNode.set("ioredis", "1"), "OK");
assert.equal(await secondNode.get("ioredis"), "1");

const pipeline = firstNode.pipeline();
for (let index = 0; index < 100; index++) pipeline.set(`ioredis:${index}`, index);
for (const [error] of await pipeline.exec()) assert.equal(error, null);
assert.deepEqual(await secondNode.mget("ioredis:7", "ioredis:99", "nothing"), ["7", "99", null]);

const found = new Set();
for await (const keys of secondNode.scanStream({ match: "ioredis:*", count: 30 })) {
  for (const key of keys) found.add(key);
}
assert.equal(found.size, 100);

await firstNode.set("ioredis:short", "life", "PX", 200);
await sleep(300);
assert.equal(await secondNode.get("ioredis:short"), null);
assert.equal(await firstNode.del("ioredis", "nothing"), 1);
await assert.rejects(firstNode.incr("ioredis"), /needs consensus/);

// Two writes with the same version token are concurrent, so the store keeps both values.
const [token] = await firstNode.call("VGET", "ioredis:cart");
await firstNode.call("VSET", "ioredis:cart", "milk", token);
await secondNode.call("VSET", "ioredis:cart", "eggs", token);
const [, ...values] = await firstNode.call("VGET", "ioredis:cart");
assert.deepEqual(values.sort(), ["eggs", "milk"]);
firstNode.disconnect();
secondNode.disconnect();
console.log("passed");
