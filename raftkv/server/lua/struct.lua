-- The `struct` library, with the interface of Roberto Ierusalimschy's: converts between values and C structures.
-- Native sizes and byte order are those of a 64-bit little-endian machine, whatever this one is.

local step = ...

local floor, char, byte = math.floor, string.char, string.byte
local struct = {}

local SIZES = { b = 1, B = 1, h = 2, H = 2, l = 8, L = 8, T = 8, i = 4, I = 4, f = 4, d = 8, x = 1, c = 1, s = 0 }
local MANTISSA_BITS = { f = 23, d = 52 }

local function bad_argument(position, name, reason)
    error(("bad argument #%d to '%s' (%s)"):format(position, name, reason), 3)
end

-- Return the fields of a format. Each has its option letter, size, byte order and alignment.
local function parse(layout, name)
    step(2 * #layout)
    local fields, big, most = {}, false, 1
    for option, digits in layout:gmatch("(.)(%d*)") do
        local number = tonumber(digits)
        if number and number > 0x7FFFFFFF then
            error("integral size overflow", 3)
        elseif option == ">" or option == "<" or option == "=" then
            big = option == ">"
        elseif option == "!" then
            most = number or 8
            if math.frexp(most) ~= 0.5 then
                error(("alignment %d is not a power of 2"):format(most), 3)
            end
        elseif SIZES[option] and (not number or option:find("[iIc]")) then
            local size = number or SIZES[option]
            if size > 32 and option ~= "c" then
                error(("integral size %d is larger than limit of 32"):format(size), 3)
            end
            local alignment = (option == "c" or size == 0) and 1 or math.min(size, most)
            fields[#fields + 1] = { option = option, size = size, big = big, alignment = alignment }
        elseif option ~= " " or number then
            error(("bad argument #1 to '%s' (invalid format option '%s')"):format(name, option), 3)
        end
    end
    return fields
end

-- The four conversions below use little-endian bytes.

local function pack_integer(number, size)
    local bytes = {}
    number = number - number == 0 and math.modf(number) or 0
    for index = 1, size do
        bytes[index], number = number % 256, floor(number / 256)
    end
    return char(unpack(bytes))
end

local function unpack_integer(data, is_signed)
    local negative = is_signed and #data > 0 and byte(data, -1) > 127
    local halves = { 0, 0 } -- each is exact, so that the sum is rounded only once
    for index = math.min(#data, 8), 1, -1 do
        local half = index > 4 and 2 or 1
        halves[half] = halves[half] * 256 + (negative and 255 - byte(data, index) or byte(data, index))
    end
    return negative and -(halves[2] * 2 ^ 32 + (halves[1] + 1)) or halves[2] * 2 ^ 32 + halves[1]
end

local function pack_float(number, size, bits)
    local top = 2 ^ (size * 8 - 1 - bits) - 1
    local bias = (top - 1) / 2
    local negative = number < 0 or 1 / number < 0
    local exponent, mantissa = 0, 0
    if number ~= number then
        exponent, mantissa = top, 2 ^ (bits - 1)
    elseif math.abs(number) == math.huge then
        exponent = top
    elseif number ~= 0 then
        exponent = math.max(select(2, math.frexp(number)) - 1, 1 - bias)
        mantissa = math.ldexp(math.abs(number), bits - exponent)
        if mantissa < 2 ^ 52 then
            mantissa = mantissa + 2 ^ 52 - 2 ^ 52 -- rounds to the nearest integer, ties to even
        end
        exponent = exponent + bias - 1 + floor(mantissa / 2 ^ bits)
        mantissa = mantissa % 2 ^ bits
        if exponent >= top then
            exponent, mantissa = top, 0
        end
    end
    local low = 2 ^ (size * 8 - 16)
    local head = (negative and 0x8000 or 0) + exponent * 2 ^ bits / low + floor(mantissa / low)
    return pack_integer(mantissa % low, size - 2) .. pack_integer(head, 2)
end

local function unpack_float(data, bits)
    local size = #data
    local top, low = 2 ^ (size * 8 - 1 - bits) - 1, 2 ^ (size * 8 - 16)
    local head, split = unpack_integer(data:sub(-2)), 2 ^ bits / low
    local exponent = floor(head % 0x8000 / split)
    local mantissa = head % split * low + unpack_integer(data:sub(1, -3))
    local number
    if exponent == top then
        number = mantissa == 0 and math.huge or tonumber("nan")
    else
        local whole = exponent > 0 and mantissa + 2 ^ bits or mantissa
        number = math.ldexp(whole, math.max(exponent, 1) - (top - 1) / 2 - bits)
    end
    return head >= 0x8000 and -number or number
end

function struct.pack(layout, ...)
    local values, used, parts, length = { ... }, 0, {}, 0
    for _, field in ipairs(parse(layout, "pack")) do
        local option, size, data = field.option, field.size, "\0"
        if option ~= "x" then
            used = used + 1
            local value = values[used]
            if option == "c" or option == "s" then
                if type(value) ~= "string" and type(value) ~= "number" then
                    bad_argument(used + 1, "pack", "string expected, got " .. type(value))
                elseif #tostring(value) < size then
                    bad_argument(used + 2, "pack", "string too short")
                end
                data = tostring(value):sub(1, size > 0 and size or -1) .. (option == "s" and "\0" or "")
            else
                local number = tonumber(value) or bad_argument(used + 1, "pack", "number expected, got " .. type(value))
                local bits = MANTISSA_BITS[option]
                data = bits and pack_float(number, size, bits) or pack_integer(number, size)
                data = field.big and data:reverse() or data
            end
        end
        data = ("\0"):rep(-length % field.alignment) .. data
        parts[#parts + 1], length = data, length + #data
    end
    return table.concat(parts)
end

function struct.unpack(layout, data, position)
    local values, offset = {}, (position or 1) - 1
    if offset < 0 then
        bad_argument(3, "unpack", "offset must be 1 or greater")
    end
    for _, field in ipairs(parse(layout, "unpack")) do
        local option, size = field.option, field.size
        offset = offset + -offset % field.alignment
        if option == "c" and size == 0 then
            size = tonumber(table.remove(values) or "") or error("format 'c0' needs a previous size", 2)
        elseif option == "s" then
            size = (data:find("\0", offset + 1, true) or error("unfinished string in data", 2)) - offset
        end
        if size < 0 or offset + size > #data then
            bad_argument(2, "unpack", "data string too short")
        end
        local piece = data:sub(offset + 1, offset + size)
        if option == "c" or option == "s" then
            values[#values + 1] = option == "s" and piece:sub(1, -2) or piece
        elseif option ~= "x" then
            piece = field.big and piece:reverse() or piece
            local bits = MANTISSA_BITS[option]
            values[#values + 1] = bits and unpack_float(piece, bits) or unpack_integer(piece, option:find("%l"))
        end
        offset = offset + size
    end
    values[#values + 1] = offset + 1
    return unpack(values)
end

function struct.size(layout)
    local length = 0
    for _, field in ipairs(parse(layout, "size")) do
        if field.option == "s" then
            bad_argument(1, "size", "option 's' has no fixed size")
        elseif field.option == "c" and field.size == 0 then
            bad_argument(1, "size", "option 'c0' has no fixed size")
        end
        length = length + -length % field.alignment + field.size
    end
    return length
end

return struct
