-- Takes the lock, and returns its fencing token or 0. A repeat with the same token succeeds again.
--
-- Fencing tokens are times, so that they increase even if Redis loses its data. The last one is kept in case the
-- clock is set back.
--
-- KEYS: the lock, the last fencing token of its group, and a mark that the call with this token was withdrawn.
-- ARGV: the token of the holder, and the expiry in milliseconds.
if redis.call('EXISTS', KEYS[3]) == 1 then return 0 end

local is_taken = redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])
if not is_taken and redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end

local time = redis.call('TIME')
local fence = math.max(time[1] * 1000000 + time[2], (redis.call('GET', KEYS[2]) or 0) + 1)
redis.call('SET', KEYS[2], string.format('%.0f', fence))
return fence
