-- Finds the calls whose reply a script cannot read, so that it need not wait for them.
--
-- A statement `redis.call(...)` becomes `__redis_statement(LINE, redis.call, ...)`, and likewise for `redis.pcall` and
-- for a variable that is only ever set to either. No line moves. Only an error of such a call can affect the script,
-- and it must end the script, so a script that might catch errors is left as it is. In a library, one such
-- function would slow down all others, so there `__redis_statement` decides as it runs.

local find, match, sub = string.find, string.match, string.sub

local MAX_SOURCE_BYTES = 256 * 1024

local function set_of(words)
    local set = {}
    for word in words:gmatch("%S+") do
        set[word] = true
    end
    return set
end

local MAY_CATCH = set_of("pcall xpcall coroutine load loadstring _G")
local API_NAMES = set_of("redis server")
local BEFORE_EXPRESSION = set_of("and elseif function if in not or return until while")
local CLOSING = set_of(") ] }")
local CONTINUING = set_of('( [ { . : "')

-- Return the token at `start` and its last position. Every string is the token '"', and a comment is nil.
local function read_token(source, start)
    local word = match(source, "^[%w_]+", start)
    if word then
        return word, start + #word - 1
    end
    local comment = sub(source, start, start + 1) == "--"
    local level = match(source, "^%[(=*)%[", comment and start + 2 or start)
    if level then
        return not comment and '"' or nil, select(2, find(source, "]" .. level .. "]", start, true))
    elseif comment then
        return nil, find(source, "\n", start, true) or #source
    end
    local first = sub(source, start, start)
    if first ~= '"' and first ~= "'" then
        return first, start
    end
    local stop = start - 1
    repeat
        stop = find(source, "[\\" .. first .. "]", stop + 2) -- skips an escaped character
    until sub(source, stop, stop) == first
    return '"', stop
end

-- Return the tokens, where each starts, and for each opening bracket the index of its closing one.
local function tokenize(source)
    local tokens, starts, partners, open = {}, {}, {}, {}
    local start = find(source, "%S")
    while start do
        local token, stop = read_token(source, start)
        if token then
            local index = #tokens + 1
            if token == "(" or token == "[" or token == "{" then
                open[#open + 1] = index
            elseif CLOSING[token] then
                partners[table.remove(open)] = index
            elseif token == ";" and tokens[open[#open]] == "{" then
                token = "," -- it may separate the fields of a table
            end
            tokens[index], starts[index] = token, start
        end
        start = find(source, "%S", stop + 1)
    end
    return tokens, starts, partners
end

local function starts_statement(previous)
    return not previous or not BEFORE_EXPRESSION[previous] and find(previous, '^[%w_)%]};"]')
end

local function names_call(tokens, index)
    return API_NAMES[tokens[index]] and tokens[index + 1] == "." and find(tokens[index + 2], "^p?call$")
end

-- Return whether the tokens from `index` on are a whole statement `NAME = redis.call`, perhaps after `local`.
local function sets_alias(tokens, index)
    local following = tokens[index + 5] or ";"
    return tokens[index + 1] == "="
        and tokens[index - 1] ~= ","
        and names_call(tokens, index + 2)
        and find(following, "^[%a_;]")
        and following ~= "and"
        and following ~= "or"
end

-- Return the names that are only set by `sets_alias` and called. Calling anything else must keep its own errors.
local function find_aliases(tokens)
    local aliases = {}
    for index, token in ipairs(tokens) do
        local previous = tokens[index - 1]
        local is_field = previous == ":" or previous == "." and tokens[index - 2] ~= "."
        if not is_field and (tokens[index + 1] ~= "(" or previous == "function") then
            aliases[token] = aliases[token] ~= false and find(token, "^[%a_]") and sets_alias(tokens, index) or false
        end
    end
    return aliases
end

-- Return `source`, which must compile, with its calls rewritten; or nil if it has to stay as it is.
return function(source, is_library)
    if #source > MAX_SOURCE_BYTES or find((source:gsub("\r\n", "")), "\r", 1, true) then -- Lua counts a lone CR as a line
        return nil
    end
    local tokens, starts, partners = tokenize(source)
    local aliases, parts, copied, line = find_aliases(tokens), {}, 0, 1
    for index, token in ipairs(tokens) do
        local may_catch = MAY_CATCH[token] and not (tokens[index - 1] == "." and API_NAMES[tokens[index - 2]])
        if may_catch and not is_library or token == "__redis_statement" then
            return nil
        end
        local direct = names_call(tokens, index)
        local paren = index + (direct and 3 or 1)
        if
            (direct or aliases[token])
            and tokens[paren] == "("
            and tokens[paren + 1] ~= ")"
            and starts_statement(tokens[index - 1])
            and not CONTINUING[tokens[partners[paren] + 1]]
        then
            local before, name = sub(source, copied + 1, starts[index] - 1), sub(source, starts[index], starts[paren] - 1)
            line = line + select(2, (before .. name):gsub("\n", ""))
            parts[#parts + 1] = before .. "__redis_statement(" .. line .. "," .. name .. ","
            copied = starts[paren]
        end
    end
    return copied > 0 and table.concat(parts) .. sub(source, copied + 1) or nil
end
