-- Undoes a call of `lock.lua` that got no reply. That call may still wait in another connection. If it took the lock
-- when it arrives, nobody would do the work, so a mark prevents that.
--
-- KEYS: the lock, and the mark.
-- ARGV: the token of the holder.
if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end

-- A full Redis lets a script continue once it has run a write command.
redis.call('DEL', KEYS[2])
redis.call('SET', KEYS[2], '', 'PX', 600000)
return 1
