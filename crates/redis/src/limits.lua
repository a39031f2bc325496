-- Counts a request under all limits or under none. A negative cost is a refund. Times are in microseconds.
--
-- KEYS: one for each limit.
-- ARGV: the cost, which is at most each burst, and for each limit its algorithm, count, period, burst, and start.
-- Reply: for each limit its wait (0 if it allows the request), remaining tokens, reset, and delay.
--
-- States hold tokens and times, so they stay valid if a limit changes. A state from the future, after the
-- clock was set back, is moved to the present. Otherwise, a denied request stores nothing.
local call, min, max, floor, ceil = redis.call, math.min, math.max, math.floor, math.ceil
local time = redis.call('TIME')
local now, cost = time[1] * 1000000 + time[2], tonumber(ARGV[1])
local LONGEST = 2 ^ 53

local function ttl(reset) return string.format('%.0f', min(reset, LONGEST) / 1000 + 1000) end

local function read(key)
    local state = call('GET', key)
    if state then return struct.unpack('>ddd', state) end
    return 0, 0, 0
end

local function write(key, reset, a, b, c) call('SET', key, struct.pack('>ddd', a, b, c or 0), 'PX', ttl(reset)) end

-- Each algorithm returns the tokens that are left, and three functions: the wait of a denied request, the time
-- until the whole limit is available after `n` more tokens, and one that counts `n` tokens.
local algorithms = {}

function algorithms.bucket(key, count, period, burst)
    local at, used = read(key)
    used = at == 0 and 0 or max(0, min(burst, min(burst, used) - (now - at) * count / period))
    local function reset(n) return max(0, used + n) * period / count end
    local function add(n) write(key, reset(n), now, max(0, used + n)) end
    if at > now then add(0) end
    -- Fractions of tokens are not exact.
    return burst - used + 1e-9, function() return reset(cost - burst) end, reset, add
end

function algorithms.fixed(key, count, period, burst, start)
    local stored_end, used = read(key)
    local ends = now + period - (start and (now - start) % period or 0)
    used = min(used, burst)
    if stored_end <= now then
        used = max(0, used - (floor((now - stored_end) / period) + 1) * count)
    elseif used > 0 and not start then
        ends = min(ends, stored_end)
    end
    local function reset(n) return used + n > 0 and ends - now + (ceil((used + n) / count) - 1) * period or 0 end
    local function add(n) write(key, reset(n), ends, max(0, used + n)) end
    if used > 0 and stored_end ~= ends and stored_end > now then add(0) end
    return burst - used, function() return reset(cost - burst) end, reset, add
end

function algorithms.sliding(key, count, period)
    local at, used, previous = read(key)
    local rest, age = period - now % period, floor(now / period) - floor(at / period)
    if age > 0 then used, previous = 0, age == 1 and used or 0 end
    local function wait()
        if used + cost <= count then return rest - (count - used - cost) * period / previous end
        return rest + period - (count - cost) * period / used
    end
    local function reset(n) return used + n > 0 and rest + period or previous > 0 and rest or 0 end
    local function add(n) write(key, reset(n), now, max(0, used + n), max(0, previous + min(0, used + n))) end
    if age < 0 then add(0) end
    return count - used - ceil(previous * rest / period), wait, reset, add
end

-- A sorted set with the times of requests as scores. Each member holds the sum of all costs before and after
-- its request, so that no step has to read the whole log.
function algorithms.log(key, count, period)
    local function entry(index)
        local found = call('ZRANGE', key, index, index, 'WITHSCORES')
        if not found[1] then return now - period, 0, 0 end
        return tonumber(found[2]), struct.unpack('>dd', found[1])
    end
    local function push(at, before, after)
        call('ZADD', key, at, struct.pack('>dd', before, after))
        call('PEXPIRE', key, ttl(period))
    end
    call('ZREMRANGEBYSCORE', key, '-inf', now - period)
    local _, first = entry(0)
    local newest, _, last = entry(-1)
    if newest > now then
        call('ZREMRANGEBYSCORE', key, now, '+inf')
        local _, _, kept = entry(-1)
        push(now, max(first, kept), last)
    end
    local function wait()
        local low, high = 0, last - first + cost - count - 1
        while low < high do
            local middle = floor((low + high) / 2)
            local _, _, after = entry(middle)
            if after == 0 or last - after + cost <= count then high = middle else low = middle + 1 end
        end
        return entry(low) + period - now
    end
    local function add(n)
        if n > 0 then return push(now, last, last + n) end
        repeat
            local at, before = entry(-1)
            call('ZPOPMAX', key)
            if before < last + n then push(at, before, last + n) end
        until before <= max(first, last + n)
    end
    return count - (last - first), wait, function(n) return n > 0 and period or min(newest, now) + period - now end, add
end

local reply, adds, is_allowed = {}, {}, true
for i, key in ipairs(KEYS) do
    local name, count, period, burst, start = unpack(ARGV, 5 * i - 3, 5 * i + 1)
    local left, wait, reset, add = algorithms[name](key, tonumber(count), tonumber(period), tonumber(burst), tonumber(start))
    left = max(0, floor(left))
    if cost <= left then
        reply[i] = { 0, left - cost, reset(cost), reset(0) }
    else
        is_allowed = false
        reply[i] = { max(1, wait()), left, reset(0), 0 }
    end
    for j, figure in ipairs(reply[i]) do reply[i][j] = ceil(min(figure, LONGEST)) end
    adds[i] = add
end
if is_allowed and cost ~= 0 then
    for _, add in ipairs(adds) do add(cost) end
end
return reply
