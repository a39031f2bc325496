-- Applies an operation to all limits of a key, or to none. Times are in microseconds.
--
-- ARGV: the operation, the cost, `plan` or `custom`, and one string for each limit:
--   its algorithm, count, period, burst, debt, and start (-1 for none).
-- Operations: `check`, `peek`, `take` (for until_ready), `take_late` (after a sleep), `refund`, and `force`.
--   The cost of those that decide is at most each burst.
-- KEYS: one for each limit of a plan. A custom limit has one for its state, and one for a log.
-- Reply: for each limit its wait (0 if it allows the request), remaining tokens, reset, and delay.
--
-- States hold tokens and times, so they stay valid if a limit changes. A state from the future, after the
-- clock was set back, is moved to the present. Otherwise, a denied request stores nothing.
local call, min, max, floor, ceil = redis.call, math.min, math.max, math.floor, math.ceil
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local operation, cost, is_custom = ARGV[1], tonumber(ARGV[2]), ARGV[3] == 'custom'
local is_take = operation == 'take' or operation == 'take_late'
local is_deciding = operation ~= 'refund' and operation ~= 'force'
local is_read_only = operation == 'peek' or cost == 0

local LONGEST = 2 ^ 53
-- As in `gcra.rs` of voussoir-ratelimit.
local MAX_LAG = 16000

local function parse(text, key)
    local name, count, period, burst, debt, start = string.match(text, '(%a+) (%d+) (%d+) (%d+) (%d+) (%S+)')
    return {
        text = text, key = key, log_key = is_custom and KEYS[2] or key,
        name = name == 'queue' and 'bucket' or name, is_queue = name == 'queue',
        count = tonumber(count), period = tonumber(period), burst = tonumber(burst), debt = tonumber(debt),
        start = start ~= '-1' and tonumber(start),
    }
end

local function ttl(reset) return string.format('%.0f', min(reset, LONGEST) / 1000 + 1000) end

-- A state is three numbers. That of a custom limit is followed by the text of the limit.
local function read(key)
    local state = call('GET', key)
    if not state then return 0, 0, 0 end
    local a, b, c, rest = struct.unpack('>ddd', state)
    return a, b, c, string.sub(state, rest)
end

local function write(limit, reset, a, b, c)
    if limit.is_trial then return end
    local state = struct.pack('>ddd', a, b, c) .. (is_custom and limit.text or '')
    call('SET', limit.key, state, 'PX', ttl(reset))
end

-- Each algorithm takes a limit and its state, and returns a counter:
--   left: the tokens that are left
--   wait(n): the time until `n` tokens are left, if fewer are
--   reset(n): the time until the whole limit is available after `n` more tokens
--   add(n): counts `n` tokens or as many as fit, or returns them if `n` is negative
--   state(): the present state
local algorithms = {}

function algorithms.bucket(limit, at, stored, lag)
    local count, period, burst = limit.count, limit.period, limit.burst
    local depth = burst + limit.debt
    -- Below 0, it says by how much the bucket has overflowed.
    local level = at == 0 and 0 or min(depth, min(depth, stored) - (now - at) * count / period)
    local used = max(0, level)

    local function reset(n) return max(0, used + n) * period / count end
    local function add(n)
        if not is_take then
            n = min(n, depth - used)
            return write(limit, reset(n), now, max(0, used + n), 0)
        end

        -- Waiting callers catch up with what a late timer has cost them.
        local overdue = (used - level) * period / count
        if overdue > MAX_LAG then lag = 0 elseif operation == 'take_late' then lag = overdue end
        write(limit, reset(n), now, max(level, -lag * count / period) + n, lag)
    end

    if at > now then add(0) end
    return {
        -- Fractions of tokens are not exact.
        left = burst - used + 1e-9, reset = reset, add = add,
        wait = function(n) return reset(n - burst) end,
        state = function() return now, used, 0 end,
    }
end

function algorithms.fixed(limit, stored_end, used)
    local count, period, burst, start = limit.count, limit.period, limit.burst, limit.start
    local ends = now + period - (start and (now - start) % period or 0)
    used = min(used, burst)
    if stored_end <= now then
        used = max(0, used - (floor((now - stored_end) / period) + 1) * count)
    elseif used > 0 and not start then
        ends = min(ends, stored_end)
    end

    local function reset(n) return used + n > 0 and ends - now + (ceil((used + n) / count) - 1) * period or 0 end
    local function add(n)
        n = min(n, burst - used)
        write(limit, reset(n), ends, max(0, used + n), 0)
    end

    if used > 0 and stored_end ~= ends and stored_end > now then add(0) end
    return {
        left = burst - used, reset = reset, add = add,
        wait = function(n) return reset(n - burst) end,
        state = function() return ends, used, 0 end,
    }
end

function algorithms.sliding(limit, at, used, previous)
    local count, period = limit.count, limit.period
    local rest, age = period - now % period, floor(now / period) - floor(at / period)
    if age > 0 then used, previous = 0, age == 1 and used or 0 end

    local function wait(n)
        if used + n <= count then return rest - (count - used - n) * period / previous end
        return rest + period - (count - n) * period / used
    end
    local function reset(n) return used + n > 0 and rest + period or previous > 0 and rest or 0 end
    local function add(n)
        n = min(n, max(0, count - used))
        write(limit, reset(n), now, max(0, used + n), max(0, previous + min(0, used + n)))
    end

    if age < 0 then add(0) end
    return {
        left = max(0, count - used - ceil(previous * rest / period)), wait = wait, reset = reset, add = add,
        state = function() return now, used, previous end,
    }
end

-- A sorted set with the times of requests as scores. Each member holds the sum of all costs before and after
-- its request, so that no step has to read the whole log.
function algorithms.log(limit)
    local key, count, period = limit.log_key, limit.count, limit.period
    local function entry(index)
        local found = call('ZRANGE', key, index, index, 'WITHSCORES')
        if not found[1] then return now - period, 0, 0 end
        return tonumber(found[2]), struct.unpack('>dd', found[1])
    end
    local function keep_limit()
        if is_custom then write(limit, period, 0, 0, 0) end
    end
    local function push(at, before, after)
        call('ZADD', key, at, struct.pack('>dd', before, after))
        call('PEXPIRE', key, ttl(period))
        keep_limit()
    end

    call('ZREMRANGEBYSCORE', key, '-inf', now - period)
    local _, first = entry(0)
    local newest, _, last = entry(-1)
    if newest > now then
        call('ZREMRANGEBYSCORE', key, now, '+inf')
        local _, _, kept = entry(-1)
        push(now, max(first, kept), last)
    end
    local left = max(0, count - (last - first))

    local function wait(n)
        local low, high = 0, last - first + n - count - 1
        while low < high do
            local middle = floor((low + high) / 2)
            local _, _, after = entry(middle)
            if after == 0 or last - after + n <= count then high = middle else low = middle + 1 end
        end
        return entry(low) + period - now
    end
    local function add(n)
        n = min(n, left)
        if n > 0 then return push(now, last, last + n) end
        if n == 0 then return keep_limit() end
        repeat
            local at, before = entry(-1)
            call('ZPOPMAX', key)
            if before < last + n then push(at, before, last + n) end
        until before <= max(first, last + n)
    end

    return {
        left = left, wait = wait, add = add,
        reset = function(n) return n > 0 and period or min(newest, now) + period - now end,
        state = function() return 0, 0, 0 end,
    }
end

local function open(limit)
    if limit.name == 'log' then return algorithms.log(limit) end
    return algorithms[limit.name](limit, read(limit.key))
end

-- Returns a counter of `new` with the `used` tokens of `counter`, which belongs to `old`.
local function carry_over(old, counter, used, new)
    new.is_trial = is_read_only
    local has_same_windows = old.name == new.name and old.period == new.period and old.start == new.start
    local changed

    if has_same_windows or (old.name == 'bucket' and new.name == 'bucket') then
        changed = algorithms[new.name](new, counter.state())
    elseif new.name == 'bucket' or new.name == 'sliding' then
        changed = algorithms[new.name](new, now, used, 0)
    elseif new.name == 'fixed' or is_read_only then
        -- A log with one entry decides like an anchored window, which a peek need not store.
        changed = algorithms.fixed(new, now + new.period, used)
    else
        call('DEL', new.log_key)
        algorithms.log(new).add(used)
        return algorithms.log(new)
    end

    if not is_read_only then
        if old.name == 'log' and new.name ~= 'log' then call('DEL', old.log_key) end
        changed.add(0)
    end
    return changed
end

-- Returns a counter that has the capacity of `new`, while its tokens come back under `old`.
local function with_capacity(old, counter, new)
    local more = new.burst - old.burst
    return {
        left = floor(counter.left) + more, reset = counter.reset, add = counter.add,
        wait = function(n) return counter.wait(n - more) end,
    }
end

-- Follows `custom.rs` of voussoir-ratelimit.
local function open_custom(new)
    local a, b, c, text = read(new.key)
    if not text or text == new.text then return algorithms[new.name](new, a, b, c) end

    local old = parse(text, new.key)
    local counter = algorithms[old.name](old, a, b, c)
    local used = old.burst - floor(counter.left)
    if used == 0 then return algorithms[new.name](new, 0, 0, 0) end

    local fits = used + (is_deciding and cost or 0) <= new.burst
    local is_faster = new.count * old.period > old.count * new.period
    if operation == 'refund' or not (fits or is_faster) then return with_capacity(old, counter, new) end
    if used <= new.burst then return carry_over(old, counter, used, new) end

    local even = parse(string.format('bucket %.0f %.0f %.0f 0 -1', new.count, new.period, used), new.key)
    return with_capacity(even, carry_over(old, counter, used, even), new)
end

local reply, counters, is_allowed = {}, {}, true
for i = 1, is_custom and 1 or #KEYS do
    local limit = parse(ARGV[3 + i], KEYS[i])
    local counter = is_custom and open_custom(limit) or open(limit)
    local left = max(0, floor(counter.left))
    counters[i] = counter

    if not is_deciding then
        reply[i] = {}
    elseif cost <= left then
        local delay = limit.is_queue and cost > 0 and counter.reset(0) or 0
        is_allowed = is_allowed and not (is_take and delay > 0)
        reply[i] = { 0, left - cost, counter.reset(cost), delay }
    else
        is_allowed = false
        reply[i] = { max(1, counter.wait(cost)), left, counter.reset(0), 0 }
    end
    for j, figure in ipairs(reply[i]) do reply[i][j] = ceil(min(figure, LONGEST)) end
end

if is_allowed and not is_read_only then
    for _, counter in ipairs(counters) do counter.add(operation == 'refund' and -cost or cost) end
end
return is_deciding and reply or {}
