-- Leases a worker, renews a lease, or releases it. `workers.rs` reads the replies.
--
-- ARGV: the ttl and the number of workers. A renewal adds the worker, its fence, and the end of its lease. A release
-- also adds the time from which the next holder may make ids.
--
-- The field of a worker holds its last fence and the end of its lease. All times are in microseconds.
local call, key = redis.call, KEYS[1]
-- A full Redis lets a script continue once it has run a write command, and the hash has a bounded size.
call('PERSIST', key)

local time = call('TIME')
local now = time[1] * 1000000 + time[2]
-- After a failover or a restart, the last writes may be lost. The replication id changes in both cases.
local primary = call('INFO', 'replication'):match('master_replid:(%x+)')
local is_new_primary = call('HGET', key, 'primary') ~= primary

local ttl, workers = tonumber(ARGV[1]), tonumber(ARGV[2])

if is_new_primary then
  -- Leases that this server does not know of end before this time, unless their holders renew them.
  call('HSET', key, 'primary', primary, 'complete_at', string.format('%.0f', now + ttl))
end

local function read(worker)
  local fence, ends = (call('HGET', key, worker) or '0 0'):match('(%d+) (%d+)')
  return tonumber(fence), tonumber(ends)
end

local function write(worker, fence, ends)
  call('HSET', key, worker, string.format('%.0f %.0f', fence, ends))
end

if ARGV[3] then
  local worker, fence, ends = ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5])
  -- A lower fence means that the lease was lost. Nobody else has got the worker since.
  if read(worker) > fence or ends <= now then return {} end
  if ARGV[6] then
    -- The higher fence refuses a renewal that arrives late.
    write(worker, fence + 1, tonumber(ARGV[6]))
    return {}
  end
  ends = math.max(ends, now + ttl)
  write(worker, fence, ends)
  return { worker, fence, 0, ends }
end

local complete_at = tonumber(call('HGET', key, 'complete_at'))
if now < complete_at then return { complete_at - now } end
local first_end = math.huge
for i = 0, workers - 1 do
  local worker = (now + i) % workers
  local fence, ends = read(worker)
  if ends <= now then
    -- The time as a fence grows even if the last one was lost.
    fence = math.max(fence + 1, now)
    write(worker, fence, now + ttl)
    -- The lease begins in the past, so that a process whose clock is behind can use it at once.
    return { worker, fence, math.max(ends, complete_at), now + ttl }
  end
  first_end = math.min(first_end, ends)
end
return { 0, first_end - now }
