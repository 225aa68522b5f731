-- The `cjson` library, with the interface and the error texts of Lua CJSON: converts between values and JSON.
-- Its options last until the end of the script.

local floor, char, byte, sub, find, match = math.floor, string.char, string.byte, string.sub, string.find, string.match
local type, concat = type, table.concat

local this_chunk, step, walk, null = ...
local cjson = { null = null, _NAME = "cjson", _VERSION = "2.1.0" }

local BYTES_PER_STEP = 64

local DEFAULTS = {
    encode_max_depth = 1000, decode_max_depth = 1000, encode_number_precision = 14,
    encode_keep_buffer = true, encode_invalid_numbers = false, decode_invalid_numbers = true,
}
local defaults = { __index = { sparse_convert = false, sparse_ratio = 2, sparse_safe = 10 } }
local options

local function switch(value)
    return value == "null" and value or value == true or value == "on"
end

for name, default in pairs(DEFAULTS) do
    defaults.__index[name] = default
    cjson[name] = function(value)
        if value ~= nil and type(default) == "boolean" then
            options[name] = switch(value)
        elseif value ~= nil then
            local most = name == "encode_number_precision" and 14 or 0x7FFFFFFF
            if not tonumber(value) or tonumber(value) < 1 or tonumber(value) > most then
                error(("bad argument #1 to '%s' (expected integer between 1 and %d)"):format(name, most), 2)
            end
            options[name] = floor(value)
        end
        return options[name]
    end
end

function cjson.encode_sparse_array(convert, ratio, safe)
    if convert ~= nil then
        options.sparse_convert = switch(convert)
    end
    options.sparse_ratio, options.sparse_safe = ratio or options.sparse_ratio, safe or options.sparse_safe
    return options.sparse_convert, options.sparse_ratio, options.sparse_safe
end

-- Encoding.

local UNESCAPED = { ['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", f = "\f", n = "\n", r = "\r", t = "\t" }
local ESCAPED = { ["\127"] = "\\u007f" }
for code = 0, 31 do
    ESCAPED[char(code)] = ("\\u%04x"):format(code)
end
for letter, character in pairs(UNESCAPED) do
    ESCAPED[character] = "\\" .. letter
end

local function encode_string(text)
    if #text > BYTES_PER_STEP then
        step(#text / BYTES_PER_STEP)
    end
    return '"' .. text:gsub('[%c"\\/]', ESCAPED) .. '"'
end

local function encode_number(number)
    if number - number ~= 0 then
        if not options.encode_invalid_numbers then
            error("Cannot serialise number: must not be NaN or Inf", 0)
        elseif options.encode_invalid_numbers == "null" then
            return "null"
        elseif number ~= number then
            return "nan"
        end
    end
    return ("%." .. options.encode_number_precision .. "g"):format(number)
end

-- Return the length of a table as an array, or 0 if it is an object.
local function array_length(value)
    local count, largest = 0, 0
    for key in next, value do
        if type(key) ~= "number" or key < 1 or key ~= floor(key) then
            return 0
        end
        count, largest = count + 1, key > largest and key or largest
    end
    if options.sparse_ratio > 0 and largest > count * options.sparse_ratio and largest > options.sparse_safe then
        return options.sparse_convert and 0 or error("Cannot serialise table: excessively sparse array", 0)
    end
    return largest
end

local function encode(value, depth)
    walk.visit()
    local kind = type(value)
    if kind == "string" then
        return encode_string(value)
    elseif kind == "number" then
        return encode_number(value)
    elseif kind == "boolean" then
        return tostring(value)
    elseif value == nil or value == null then
        return "null"
    elseif kind ~= "table" then
        error("Cannot serialise " .. kind .. ": type not supported", 0)
    elseif depth > options.encode_max_depth then
        error(("Cannot serialise, excessive nesting (%d)"):format(depth), 0)
    end
    local length, parts = array_length(value), {}
    if length > 0 then
        for index = 1, length do
            parts[index] = encode(rawget(value, index), depth + 1)
        end
        return "[" .. concat(parts, ",") .. "]"
    end
    for key, item in next, value do
        if type(key) ~= "string" and type(key) ~= "number" then
            error("Cannot serialise " .. type(key) .. ": table key must be a number or string", 0)
        end
        local name = type(key) == "string" and encode_string(key) or '"' .. encode_number(key) .. '"'
        parts[#parts + 1] = name .. ":" .. encode(item, depth + 1)
    end
    return "{" .. concat(parts, ",") .. "}"
end

-- Decoding. Each reader takes the text and a position, and returns a value and the next position.

local TOKENS = {
    ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END", [":"] = "T_COLON",
    [","] = "T_COMMA", [""] = "T_END",
}
local WORDS = { t = { "true", true, "T_BOOLEAN" }, f = { "false", false, "T_BOOLEAN" }, n = { "null", null, "T_NULL" } }

local function utf8(code)
    if code < 0x80 then
        return char(code)
    end
    local tail, limit = "", 0x40
    repeat
        tail, code, limit = char(0x80 + code % 64) .. tail, floor(code / 64), limit / 2
    until code < limit
    return char(256 - 2 * limit + code) .. tail
end

local function read_unicode(text, position)
    local code = tonumber(match(text, "^\\u(%x%x%x%x)", position) or "", 16)
    if code and (code < 0xD800 or code > 0xDFFF) then
        return utf8(code), position + 6
    end
    local low = code and code < 0xDC00 and tonumber(match(text, "^\\u([dD][c-fC-F]%x%x)", position + 6) or "", 16)
    return low and utf8(0x10000 + (code - 0xD800) * 1024 + low - 0xDC00), position + 12
end

-- These two return the kind of a token, its value, the next position, and where the token or its defect begins.

local function read_string(text, start)
    local position, parts = start + 1, nil
    while true do
        local stop = find(text, '[%z"\\]', position)
        if not stop or byte(text, stop) == 0 then
            return "unexpected end of string", nil, nil, stop or #text + 1
        end
        local plain = sub(text, position, stop - 1)
        if parts or #plain > BYTES_PER_STEP then
            step(0.5 + #plain / BYTES_PER_STEP)
        end
        if byte(text, stop) == 34 then
            return "T_STRING", parts and concat(parts) .. plain or plain, stop + 1, start
        end
        local letter, character = sub(text, stop + 1, stop + 1), nil
        if letter == "u" then
            character, position = read_unicode(text, stop)
        else
            character, position = UNESCAPED[letter], stop + 2
        end
        if not character then
            return letter == "u" and "invalid unicode escape code" or "invalid escape code", nil, nil, stop
        end
        parts = parts or {}
        parts[#parts + 1] = plain .. character
    end
end

local function read_token(text, position)
    step()
    local start = find(text, "[^ \t\r\n]", position) or #text + 1
    local first = sub(text, start, start)
    if TOKENS[first] then
        return TOKENS[first], nil, start + 1, start
    elseif first == '"' then
        return read_string(text, start)
    end
    local word = WORDS[first]
    if word and sub(text, start, start + #word[1] - 1) == word[1] then
        return word[3], word[2], start + #word[1], start
    end
    local digits = match(text, "^[-+%d.iInN][-+%w.]*", start)
    local number = digits and first ~= "." and tonumber(digits)
    if number and (options.decode_invalid_numbers or not (find(digits, "^%-?0[%dxX]") or not find(digits, "^%-?%d"))) then
        return "T_NUMBER", number, start + #digits, start
    end
    return find(first, "[-%d]") and "invalid number" or "invalid token", nil, nil, start
end

local function unexpected(expected, token, start)
    error(("Expected %s but found %s at character %d"):format(expected, token, start), 0)
end

local SCALARS = { T_STRING = true, T_NUMBER = true, T_BOOLEAN = true, T_NULL = true }

-- Read the value that begins with the given token.
local function read_value(text, depth, token, value, position, start)
    if SCALARS[token] then
        return value, position
    elseif token ~= "T_OBJ_BEGIN" and token ~= "T_ARR_BEGIN" then
        unexpected("value", token, start)
    elseif depth > options.decode_max_depth then
        error(("Found too many nested data structures (%d) at character %d"):format(depth, start), 0)
    end
    local is_object, items, count = token == "T_OBJ_BEGIN", {}, 0
    local closing = is_object and "T_OBJ_END" or "T_ARR_END"
    token, value, position, start = read_token(text, position)
    if token == closing then
        return items, position
    end
    while true do
        count = count + 1
        local key = count
        if is_object then
            key = token == "T_STRING" and value or unexpected("object key string", token, start)
            token, value, position, start = read_token(text, position)
            if token ~= "T_COLON" then
                unexpected("colon", token, start)
            end
            token, value, position, start = read_token(text, position)
        end
        items[key], position = read_value(text, depth + 1, token, value, position, start)
        token, value, position, start = read_token(text, position)
        if token == closing then
            return items, position
        elseif token ~= "T_COMMA" then
            unexpected(is_object and "comma or object end" or "comma or array end", token, start)
        end
        token, value, position, start = read_token(text, position)
    end
end

local function decode(text)
    local value, position = read_value(text, 1, read_token(text, 1))
    local token, _, _, start = read_token(text, position)
    if token ~= "T_END" then
        unexpected("the end", token, start)
    end
    return value
end

-- Errors name the line of the script, as those of a C function do.

function cjson.encode(...)
    if select("#", ...) ~= 1 then
        error("bad argument #1 to 'encode' (expected 1 argument)", 2)
    end
    walk.begin()
    local ok, result = pcall(encode, ..., 1)
    return ok and result or error(result, result == "not enough memory" and 0 or 2)
end

function cjson.decode(...)
    local text = ...
    if select("#", ...) ~= 1 then
        error("bad argument #1 to 'decode' (expected 1 argument)", 2)
    elseif type(text) ~= "string" and type(text) ~= "number" then
        error("bad argument #1 to 'decode' (string expected, got " .. type(text) .. ")", 2)
    end
    local ok, result = pcall(decode, tostring(text))
    if not ok then
        error(result, result == "not enough memory" and 0 or 2)
    end
    return result
end

-- Return another copy of the library, with options of its own.
function cjson.new()
    local copy, reset = this_chunk(this_chunk, step, walk, null)
    reset()
    return copy
end

return cjson, function()
    options = setmetatable({}, defaults)
end
