// Uses the key-value store with ioredis, with one connection to each of two nodes.
import assert from "node:assert/strict";
import Redis from "ioredis";

const [one, other] = process.argv.slice(2).map((address) => new Redis(`redis://${address}`));
assert.equal(await one.set("ioredis", "1"), "OK");
assert.equal(await other.get("ioredis"), "1");

const pipeline = one.pipeline();
for (let index = 0; index < 100; index++) pipeline.set(`ioredis:${index}`, index);
for (const [error] of await pipeline.exec()) assert.equal(error, null);
assert.deepEqual(await other.mget("ioredis:7", "ioredis:99", "nothing"), ["7", "99", null]);

const found = new Set();
for await (const keys of other.scanStream({ match: "ioredis:*", count: 30 }))
  keys.forEach((key) => found.add(key));
assert.equal(found.size, 100);

await one.set("ioredis:short", "life", "PX", 200);
await new Promise((done) => setTimeout(done, 300));
assert.equal(await other.get("ioredis:short"), null);
assert.equal(await one.del("ioredis", "nothing"), 1);
await assert.rejects(one.incr("ioredis"), /needs consensus/);

const [token] = await one.call("VGET", "ioredis:cart");
await one.call("VSET", "ioredis:cart", "milk", token);
await other.call("VSET", "ioredis:cart", "eggs", token);
const [, ...values] = await one.call("VGET", "ioredis:cart");
assert.deepEqual(values.sort(), ["eggs", "milk"]);
one.disconnect();
other.disconnect();
console.log("passed");
