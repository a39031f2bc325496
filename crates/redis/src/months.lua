
-- Keeps calendar months from being evicted, which would give their customers a second budget. For a plan with a month,
-- this file comes between `index.lua` and `limits.lua`.
--
-- The `volatile` policies evict only keys with an expiry, so a month's count and its holds have none. A *ledger* takes
-- the place of Redis's expiry: a sorted set of such keys, each with the day from which it is no longer needed. All
-- clients in a cluster slot share one, so that the months of those who stay remove the months of those who have left.
-- `connection/ledgers.rs` takes care of the slots in which nobody stays.
--
-- The key `limit:{HASH}:SUFFIX` is noted as the 20 bytes of its hash, followed by its suffix. That usually keeps it
-- within 64 bytes, beyond which Redis needs about a kilobyte for even the smallest sorted set.
--
-- The request ends with the 20 bytes of the client's hash. The ledger is the last of the KEYS, and the other files do
-- not see it.
local ledger = KEYS[#KEYS]
KEYS[#KEYS] = nil

-- Deletes up to `most` keys that have ended. If Redis refuses that, returns its error.
local function remove_ended(most, now)
    for _, member in ipairs(redis.call('ZRANGE', ledger, '-inf', now / 86400e6, 'BYSCORE', 'LIMIT', 0, most)) do
        local hash = string.format('%08x%08x%08x%08x%08x', struct.unpack('>I4I4I4I4I4', member))
        local ended = 'limit:{' .. hash .. '}:' .. string.sub(member, 21)

        -- The caller could not declare this key. Some servers forbid that, and a cluster may have just moved it.
        local expiry = redis.pcall('PTTL', ended)
        if type(expiry) ~= 'number' then return expiry end

        -- If the key has an expiry, it was last written without the ledger, and may still be needed.
        if expiry == -1 then redis.call('DEL', ended) end
        redis.call('ZREM', ledger, member)
    end
end

-- Takes the expiry from `key`, and notes that it is needed until the time `ends`, rounded up to a whole day.
local function expire_through_ledger(key, ends, now)
    local HASH_BYTES, SUFFIX_AT = 20, #'limit:{}:' + 40 + 1
    local member = string.sub(ARGV[1], -HASH_BYTES) .. string.sub(key, SUFFIX_AT)
    local day = (ends + -ends % 86400e6) / 86400e6
    if redis.call('ZADD', ledger, 'CH', string.format('%d', day), member) == 0 then return end
    redis.call('PERSIST', key)

    -- Each new entry removes old ones, so the ledger cannot grow while it has any that have ended.
    remove_ended(20, now)
    index_if_larger(ledger, '64')
end

-- Stores the `state` of a month that is needed until the time `ends`.
local function store_month(key, state, ends, now)
    local is_in_ledger = redis.call('PTTL', key) == -1
    local before = redis.pcall('SET', key, state, 'GET')

    -- A server that is full of ended months would refuse this forever. Removing some lets the script write.
    if before and before.err then
        remove_ended(20, now)
        redis.call('SET', key, state)
        is_in_ledger = false
    end

    -- Writing to the ledger is slow, and needed only when a key's month begins.
    if not is_in_ledger or struct.unpack('>d', before) ~= ends then expire_through_ledger(key, ends, now) end
end
