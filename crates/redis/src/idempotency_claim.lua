-- Returns the entry, which is the caller's token if the key was free. Returns nothing if the client has no room.
--
-- KEYS: the entry of the key, and the sorted set of its client.
-- ARGV: the token, the ttl of the lease in milliseconds, and the number of keys per client.
local entry = redis.call('GET', KEYS[1])
if entry or redis.call('ZCOUNT', KEYS[2], redis.call('TIME')[1], '+inf') >= tonumber(ARGV[3]) then return entry end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return ARGV[1]
