-- Takes the lock, and returns its fence or 0. Fences are times, so that they increase even if Redis loses
-- its data. The last fence is kept for 8 days, longer than the pause of a daily or weekly job, in case the
-- clock is set back.
--
-- KEYS: the lock, and its last fence.
-- ARGV: the token, and the ttl in milliseconds.
if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 0 end
local time = redis.call('TIME')
local fence = math.max(time[1] * 1000000 + time[2], (redis.call('GET', KEYS[2]) or 0) + 1)
redis.call('SET', KEYS[2], string.format('%.0f', fence), 'PX', 8 * 86400000)
return fence
