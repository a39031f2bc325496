-- Stores the first record of a key, even after its lease. The removal comes first, because a full Redis
-- lets a script continue once it has written.
--
-- KEYS: the entry of the key, and the sorted set of its client.
-- ARGV: the record.
if redis.call('GETRANGE', KEYS[1], 0, 0) == '=' then return end
local now, day = redis.call('TIME')[1], 86400
redis.call('ZREMRANGEBYSCORE', KEYS[2], 0, now)
redis.call('SET', KEYS[1], '=' .. ARGV[1], 'EX', day)
redis.call('ZADD', KEYS[2], now + day, KEYS[1])
redis.call('EXPIRE', KEYS[2], day)
