// Calls the rate limiter with ioredis.
import assert from "node:assert/strict";
import Redis from "ioredis";

const limiter = new Redis(Number(process.argv[2]), "127.0.0.1");
const command = ["CL.THROTTLE", "ioredis", 2, 1, 3600];

// The reply is: denied, limit, remaining, seconds until a retry, and seconds until the reset.
assert.deepEqual(await limiter.call(...command), [0, 3, 2, -1, 3600]);

const replies = await limiter
  .pipeline()
  .call(...command)
  .call(...command)
  .call(...command)
  .exec();
assert.deepEqual(
  replies.map(([, [denied]]) => denied),
  [0, 0, 1],
);
await assert.rejects(limiter.call(...command, "many"), /invalid quantity/);
assert.equal(await limiter.quit(), "OK");
console.log("passed");
