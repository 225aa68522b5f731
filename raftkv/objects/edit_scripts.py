"""Lua scripts for the edits of lists and sets that depend on their contents, and that no Redis command makes.

A script needs no retry, whereas a watched transaction could starve beside a busy writer. One that exceeds a limit has no
effect. Redis finds a list's element only by value, so the scripts first replace it with a unique marker.
"""

from typing import Final

INSERT: Final = """
local key, marker, index, value = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
local displaced = redis.call('LINDEX', key, index)
local from_end = tonumber(index) < 0
if not displaced then
    return redis.call(from_end and 'LPUSH' or 'RPUSH', key, value)
end
redis.call('LSET', key, index, marker)
if from_end then
    redis.call('LINSERT', key, 'BEFORE', marker, value)
    redis.call('LSET', key, index, displaced)
else
    redis.call('LINSERT', key, 'AFTER', marker, displaced)
    redis.call('LSET', key, index, value)
end
"""
"""`list.insert`. The arguments are a marker, the index and the value."""

POP: Final = """
local key, marker, index = KEYS[1], ARGV[1], ARGV[2]
local value = redis.call('LINDEX', key, index)
if value then
    local length = redis.call('LLEN', key)
    redis.call('LSET', key, index, marker)
    redis.call('LREM', key, tonumber(index) % length > length / 2 and -1 or 1, marker)
end
return value
"""
"""`list.pop`. The arguments are a marker and the index. The result is nil if that is out of range."""

DELETE_SLICE: Final = """
local key, marker, step = KEYS[1], ARGV[1], tonumber(ARGV[4])
local length = redis.call('LLEN', key)
local lowest = step < 0 and -1 or 0
local function position(index)
    return math.max(lowest, math.min(index < 0 and index + length or index, length + lowest))
end
local start, stop = position(tonumber(ARGV[2])), position(tonumber(ARGV[3]))
local count = math.ceil((stop - start) / step)
if count <= 0 then
    return
elseif step == 1 and start == 0 then
    return redis.call('LTRIM', key, stop, -1)
elseif step == 1 and stop == length then
    return redis.call('LTRIM', key, 0, start - 1)
end
for number = 0, count - 1 do
    redis.call('LSET', key, start + number * step, marker)
end
redis.call('LREM', key, start + stop > length and -count or count, marker)
"""
"""``del list[start:stop:step]``. The arguments are a marker and those three."""

_IN_BATCHES: Final = """
local function in_batches(command, members)
    local replies = {}
    for first = 1, #members, 1000 do
        replies[#replies + 1] = redis.call(command, KEYS[1], unpack(members, first, math.min(first + 999, #members)))
    end
    return replies
end
"""

KEEP_MEMBERS: Final = f"""{_IN_BATCHES}
local kept, removed = {{}}, {{}}
for _, member in ipairs(ARGV) do
    kept[member] = true
end
for _, member in ipairs(redis.call('SMEMBERS', KEYS[1])) do
    if not kept[member] then
        table.insert(removed, member)
    end
end
in_batches('SREM', removed)
"""
"""`set.intersection_update` with the arguments."""

TOGGLE_MEMBERS: Final = f"""{_IN_BATCHES}
local added, removed = {{}}, {{}}
for _, flags in ipairs(in_batches('SMISMEMBER', ARGV)) do
    for _, flag in ipairs(flags) do
        table.insert(flag == 1 and removed or added, ARGV[#added + #removed + 1])
    end
end
in_batches('SADD', added)
in_batches('SREM', removed)
"""
"""`set.symmetric_difference_update` with the arguments."""
