-- The `bit` library, with the interface of LuaBitOp: operations on 32 bits, with signed results.

local step = ...

local floor = math.floor
local bit = {}

local function unsigned(value, position, name, level)
    step()
    local number = tonumber(value)
    if not number then
        local given = value == nil and "no value" or type(value)
        error(("bad argument #%d to '%s' (number expected, got %s)"):format(position, name, given), level or 3)
    end
    number = (number + 2 ^ 52 + 2 ^ 51 - (2 ^ 52 + 2 ^ 51)) % 2 ^ 32 -- rounds to the nearest integer, ties to even
    return number == number and number or 0
end

local function signed(number)
    return number >= 2 ^ 31 and number - 2 ^ 32 or number
end

local NIBBLE_AND = {}
for left = 0, 15 do
    for right = 0, 15 do
        local result = 0
        for place = 0, 3 do
            result = result + floor(left / 2 ^ place) % 2 * (floor(right / 2 ^ place) % 2) * 2 ^ place
        end
        NIBBLE_AND[left * 16 + right] = result
    end
end

local function both(left, right)
    local result, weight = 0, 1
    while left > 0 and right > 0 do
        local a, b = left % 16, right % 16
        result = result + NIBBLE_AND[a * 16 + b] * weight
        left, right, weight = (left - a) / 16, (right - b) / 16, weight * 16
    end
    return result
end

local function folding(name, combine)
    bit[name] = function(...)
        local values = { ... }
        local result = unsigned(values[1], 1, name)
        for position = 2, select("#", ...) do
            result = combine(result, unsigned(values[position], position, name))
        end
        return signed(result)
    end
end

folding("band", both)
folding("bor", function(left, right) return left + right - both(left, right) end)
folding("bxor", function(left, right) return left + right - 2 * both(left, right) end)

local function shifting(name, shift)
    bit[name] = function(value, places)
        return signed(shift(unsigned(value, 1, name), unsigned(places, 2, name) % 32))
    end
end

local function rotate_left(number, places)
    return number * 2 ^ places % 2 ^ 32 + floor(number / 2 ^ (32 - places))
end

shifting("lshift", function(number, places) return number * 2 ^ places % 2 ^ 32 end)
shifting("rshift", function(number, places) return floor(number / 2 ^ places) end)
shifting("arshift", function(number, places) return floor(signed(number) / 2 ^ places) end)
shifting("rol", rotate_left)
shifting("ror", function(number, places) return rotate_left(number, (32 - places) % 32) end)

function bit.tobit(value)
    return signed(unsigned(value, 1, "tobit"))
end

function bit.bnot(value)
    return -1 - signed(unsigned(value, 1, "bnot"))
end

function bit.bswap(value)
    local number, result = unsigned(value, 1, "bswap"), 0
    for _ = 1, 4 do
        result, number = result * 256 + number % 256, floor(number / 256)
    end
    return signed(result)
end

function bit.tohex(value, digits)
    local number = unsigned(value, 1, "tohex")
    digits = digits == nil and 8 or signed(unsigned(digits, 2, "tohex"))
    return (digits < 0 and "%08X" or "%08x"):format(number):sub(9 - math.min(math.abs(digits), 8))
end

return bit
