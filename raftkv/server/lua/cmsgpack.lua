-- The `cmsgpack` library, with the interface of lua-cmsgpack: converts between values and MessagePack.

local struct, step, walk = ...

local floor, char, byte, sub, type = math.floor, string.char, string.byte, string.sub, type
local cmsgpack = { _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0" }

local MAX_NESTING = 16 -- deeper tables are packed as nil, which also ends cycles
local MISSING = "Missing bytes in input."

local function two_bytes(number)
    return char(floor(number / 256), number % 256)
end

local function four_bytes(number)
    if number < 256 then
        return char(0, 0, 0, number)
    end
    return char(floor(number / 2 ^ 24), floor(number / 65536) % 256, floor(number / 256) % 256, number % 256)
end

local function pack_integer(number)
    if number >= -32 and number < 128 then
        return char(number % 256)
    elseif number >= -128 and number < 256 then
        return char(number < 0 and 0xD0 or 0xCC, number % 256)
    elseif number >= -32768 and number < 65536 then
        return (number < 0 and "\209" or "\205") .. two_bytes(number % 65536)
    elseif number >= -2 ^ 31 and number < 2 ^ 32 then
        return (number < 0 and "\210" or "\206") .. four_bytes(number % 2 ^ 32)
    end
    local high = floor(number / 2 ^ 32)
    return (number < 0 and "\211" or "\207") .. four_bytes(high % 2 ^ 32) .. four_bytes(number - high * 2 ^ 32)
end

local function pack_number(number)
    if number == floor(number) and number >= -2 ^ 63 and number < 2 ^ 63 then
        return pack_integer(number)
    end
    local single = struct.pack(">f", number)
    return struct.unpack(">f", single) == number and "\202" .. single or "\203" .. struct.pack(">d", number)
end

-- The header of an array or a map. `wide` is the marker of its 16-bit form.
local function header(count, fixed, wide)
    if count < 16 then
        return char(fixed + count)
    end
    return count < 65536 and char(wide) .. two_bytes(count) or char(wide + 1) .. four_bytes(count)
end

local function pack(value, depth)
    walk.visit()
    local kind = type(value)
    if kind == "string" then
        local size = #value
        if size < 256 then
            return (size < 32 and char(0xA0 + size) or char(0xD9, size)) .. value
        end
        return header(size, 0, 0xDA) .. value
    elseif kind == "number" then
        return pack_number(value)
    elseif kind == "boolean" then
        return value and "\195" or "\194"
    elseif kind ~= "table" or depth == MAX_NESTING then
        return "\192"
    end
    local count, largest, parts = 0, 0, {}
    for key in next, value do
        count = count + 1
        largest = math.max(largest, type(key) == "number" and key > 0 and key == floor(key) and key or math.huge)
    end
    if largest == count then
        for index = 1, count do
            parts[index] = pack(value[index], depth + 1)
        end
        return header(count, 0x90, 0xDC) .. table.concat(parts)
    end
    for key, item in next, value do
        parts[#parts + 1] = pack(key, depth + 1) .. pack(item, depth + 1)
    end
    return header(count, 0x80, 0xDE) .. table.concat(parts)
end

function cmsgpack.pack(...)
    local count, parts = select("#", ...), { ... }
    if count == 0 then
        error("bad argument #0 to 'pack' (MessagePack pack needs input.)", 2)
    end
    walk.begin()
    for index = 1, count do
        parts[index] = pack(parts[index], 0)
    end
    return table.concat(parts)
end

-- Each reader takes the data and a position, and returns a value and the next position.

local function read_unsigned(data, position, size)
    local number = 0
    for index = position, position + size - 1 do
        number = number * 256 + (byte(data, index) or error(MISSING, 0))
    end
    return number, position + size
end

local function read_string(data, size, position)
    if position + size - 1 > #data then
        error(MISSING, 0)
    end
    return sub(data, position, position + size - 1), position + size
end

local read

local function read_array(data, count, position)
    local items = {}
    for index = 1, count do
        items[index], position = read(data, position)
    end
    return items, position
end

local function read_map(data, count, position)
    local items = {}
    for _ = 1, count do
        local key, value
        key, position = read(data, position)
        value, position = read(data, position)
        items[key] = value
    end
    return items, position
end

local UNSIGNED = { [0xCC] = 1, [0xCD] = 2, [0xCE] = 4 }
local NUMBERS = {
    [0xCA] = { ">f", 4 }, [0xCB] = { ">d", 8 }, [0xCF] = { ">I8", 8 },
    [0xD0] = { ">i1", 1 }, [0xD1] = { ">i2", 2 }, [0xD2] = { ">i4", 4 }, [0xD3] = { ">i8", 8 },
}
local SIZED = {
    [0xC4] = { read_string, 1 }, [0xC5] = { read_string, 2 }, [0xC6] = { read_string, 4 },
    [0xD9] = { read_string, 1 }, [0xDA] = { read_string, 2 }, [0xDB] = { read_string, 4 },
    [0xDC] = { read_array, 2 }, [0xDD] = { read_array, 4 }, [0xDE] = { read_map, 2 }, [0xDF] = { read_map, 4 },
}

function read(data, position)
    step()
    local marker = byte(data, position) or error(MISSING, 0)
    position = position + 1
    if marker < 0x80 or marker >= 0xE0 then
        return marker < 0x80 and marker or marker - 256, position
    elseif marker < 0x90 then
        return read_map(data, marker - 0x80, position)
    elseif marker < 0xA0 then
        return read_array(data, marker - 0x90, position)
    elseif marker < 0xC0 then
        return read_string(data, marker - 0xA0, position)
    elseif marker == 0xC0 then
        return nil, position
    elseif marker == 0xC2 or marker == 0xC3 then
        return marker == 0xC3, position
    elseif UNSIGNED[marker] then
        return read_unsigned(data, position, UNSIGNED[marker])
    elseif NUMBERS[marker] then
        local piece, after = read_string(data, NUMBERS[marker][2], position)
        return struct.unpack(NUMBERS[marker][1], piece), after
    end
    local sized = SIZED[marker] or error("Bad data format in input.", 0)
    return sized[1](data, read_unsigned(data, position, sized[2]))
end

-- Return the offset after at most `limit` values, or -1 at the end of the data, and then the values.
local function read_values(data, limit, offset)
    if type(data) ~= "string" and type(data) ~= "number" then
        error("bad argument #1 to 'unpack' (string expected, got " .. type(data) .. ")", 3)
    end
    data = tostring(data)
    if offset < 0 or limit < 0 then
        error(("Invalid request to unpack with offset of %d and limit of %d."):format(offset, limit), 3)
    elseif offset > #data then
        error(("Start offset %d greater than input length %d."):format(offset, #data), 3)
    end
    local values, count, position = {}, 0, offset + 1
    while position <= #data and count < limit do
        count = count + 1
        values[count], position = read(data, position)
    end
    return position > #data and -1 or position - 1, unpack(values, 1, count)
end

function cmsgpack.unpack(data)
    return select(2, read_values(data, math.huge, 0))
end

function cmsgpack.unpack_one(data, offset)
    return read_values(data, 1, tonumber(offset or 0))
end

function cmsgpack.unpack_limit(data, limit, offset)
    return read_values(data, tonumber(limit), tonumber(offset or 0))
end

return cmsgpack, pack_integer, four_bytes
