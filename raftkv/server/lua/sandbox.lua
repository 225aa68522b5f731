-- The globals that a script sees: an allow-list, which is read-only.
--
-- Lua 5.1 has no read-only tables, so a script gets empty proxies that forward reads. But table.insert and the like
-- bypass metatables, so a proxy that is no longer empty is replaced. Nothing that a script does is visible to the next,
-- except that a library keeps its local variables.

local out_of_memory, libraries, statement, before_catching = ...

local READ_ONLY = "Attempt to modify a readonly table"
local NO_MEMORY = "not enough memory"
local MAX_SOURCE_BYTES = 2 ^ 29 -- the lexer's counters overflow in longer ones (CVE-2025-46819)
local MAX_C_STACK = 8000 -- LUAI_MAXCSTACK

local protected = setmetatable({}, { __mode = "k" }) -- by proxy, the table behind it, which no script may get
local visible = {}
local environment

local function refuse_write()
    error(READ_ONLY, 2)
end

local function proxy(metatable)
    local new = setmetatable({}, metatable)
    protected[new] = metatable.__index
    return new
end

local function forwarding_to(target)
    return { __index = target, __newindex = refuse_write, __metatable = false }
end

-- Running out of memory ends the process, even if the script catches the error.
local function checked(ok, ...)
    if not ok and ... == NO_MEMORY then
        out_of_memory()
    end
    return ok, ...
end

local function compile(source, name)
    if type(source) ~= "string" then
        error("bad argument #1 to 'loadstring' (string expected, got " .. type(source) .. ")", 2)
    end
    if source:byte(1) == 27 then -- Lua does not verify bytecode
        return nil, "attempt to load a binary chunk"
    end
    if #source > MAX_SOURCE_BYTES then
        return nil, "chunk is too long"
    end
    local chunk, problem = checked(loadstring(source, name))
    if not chunk then
        return nil, problem
    end
    return setfenv(chunk, environment or {})
end

for name in ("_VERSION assert error gcinfo ipairs rawequal select tonumber tostring type"):gmatch("%S+") do
    visible[name] = _G[name]
end

visible.loadstring = compile

-- The reader ends before the parser starts, so it cannot make the collector free the chunk's name (CVE-2025-49844).
function visible.load(reader, name)
    local pieces = {}
    for piece in reader do
        if piece == "" then
            break
        end
        pieces[#pieces + 1] = piece
    end
    return compile(table.concat(pieces), name or "=(load)")
end

local unpack, type, tonumber, modf = unpack, type, tonumber, math.modf

-- Lua's own check of the range overflows a C int (CVE-2025-46817).
function visible.unpack(list, first, last)
    if type(list) ~= "table" then
        error("bad argument #1 to 'unpack' (table expected, got " .. type(list) .. ")", 2)
    elseif first == nil and last == nil and #list < MAX_C_STACK then
        return unpack(list)
    end
    local from, to = first == nil and 1 or tonumber(first), last == nil and #list or tonumber(last)
    if not (from and to) then
        local place, given = from and 3 or 2, from and type(last) or type(first)
        error("bad argument #" .. place .. " to 'unpack' (number expected, got " .. given .. ")", 2)
    end
    from, to = modf(from), modf(to)
    local slots = to - from + 1 + (last ~= nil and 3 or first ~= nil and 2 or 1) -- the results and the arguments
    if from > to then
        return
    elseif not (from >= -2 ^ 31 and to < 2 ^ 31 and slots <= MAX_C_STACK) then
        error("too many results to unpack", 2)
    elseif last ~= nil then
        return unpack(list, from, to)
    end
    return unpack(list, from)
end

-- As in Redis, pcall returns the error of redis.call as a string.
local function with_error_text(ok, ...)
    if not ok then
        local problem = ...
        if type(problem) == "table" and type(rawget(problem, "err")) == "string" then
            return false, problem.err
        end
    end
    return checked(ok, ...)
end

function visible.pcall(...)
    before_catching()
    return with_error_text(pcall(...))
end

function visible.xpcall(body, handler)
    before_catching()
    return checked(xpcall(body, handler))
end

-- Raw reads see through a proxy, as if it were the table itself.

local next, rawget = next, rawget

local function not_a_table(name, value)
    error("bad argument #1 to '" .. name .. "' (table expected, got " .. type(value) .. ")", 3)
end

function visible.rawget(target, key)
    if type(target) ~= "table" then
        not_a_table("rawget", target)
    end
    return (rawget(protected[target] or target, key))
end

function visible.next(target, key)
    if type(target) ~= "table" then
        not_a_table("next", target)
    end
    return next(protected[target] or target, key)
end

function visible.pairs(target)
    if type(target) ~= "table" then
        not_a_table("pairs", target)
    end
    return protected[target] and visible.next or next, target, nil
end

function visible.rawset(target, key, value)
    if protected[target] then
        error(READ_ONLY, 2)
    end
    return rawset(target, key, value)
end

function visible.setmetatable(target, metatable)
    if protected[target] then
        error(READ_ONLY, 2)
    end
    return setmetatable(target, metatable)
end

local string_metatable = forwarding_to(setmetatable({}, { __index = function(_, name)
    return name == "__index" and visible.string or nil
end }))
local empty = forwarding_to({})

function visible.getmetatable(target)
    if type(target) == "string" then
        return proxy(string_metatable)
    end
    return protected[target] and proxy(empty) or getmetatable(target)
end

-- The other options would change the collector for later scripts.
function visible.collectgarbage(option, size)
    if option == nil or option == "collect" or option == "count" or option == "step" then
        return collectgarbage(option or "collect", size)
    end
    return 0
end

-- math.random is the 48-bit generator of POSIX lrand48, as in Redis. Its state is split to fit doubles.
local floor, select = math.floor, select
local high, low

local function seed_random(seed)
    seed = seed % 2 ^ 32
    high, low = floor(seed / 256), seed % 256 * 65536 + 0x330E
end

local function random(...)
    local product = low * 0xECE66D + 0xB
    high = (high * 0xECE66D + low * 0x5DE + floor(product / 2 ^ 24)) % 2 ^ 24
    low = product % 2 ^ 24
    local fraction = (high * 128 + floor(low / 2 ^ 17)) % 0x7FFFFFFF / 0x7FFFFFFF
    local count, first, last = select("#", ...), ...
    if count == 0 then
        return fraction
    elseif count > 2 then
        error("wrong number of arguments", 2)
    elseif count == 1 then
        first, last = 1, first
    end
    first, last = modf(first), (modf(last))
    if first > last then
        error("bad argument #" .. count .. " to 'random' (interval is empty)", 2)
    end
    return floor(fraction * (last - first + 1)) + first
end

local function with(library, replacements)
    for name, value in pairs(library) do
        replacements[name] = replacements[name] or value
    end
    return replacements
end

libraries.string, libraries.table = string, table
libraries.os = { clock = os.clock }
libraries.math = with(math, { random = random, randomseed = function(seed) seed_random((math.modf(seed))) end })
libraries.coroutine = with(coroutine, { resume = function(...) return checked(coroutine.resume(...)) end })

local metatables = {}
for name, library in pairs(libraries) do
    metatables[name] = forwarding_to(library)
end

local strict = { __index = function(_, name)
    if name == "__redis_statement" then -- see unread_calls.lua
        return statement
    end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end }
setmetatable(visible, strict)
local globals = forwarding_to(visible)

-- Return the globals for one run.
local function new_environment(keys, arguments, seed)
    for name, metatable in pairs(metatables) do
        local used = rawget(visible, name)
        if not used or next(used) ~= nil then
            visible[name] = proxy(metatable)
        end
    end
    if not environment or next(environment) ~= nil then
        environment = proxy(globals)
    end
    visible._G, visible.KEYS, visible.ARGV = environment, keys, arguments
    seed_random(seed)
    return environment
end

-- Return the globals of one library, which its closures keep. They have only `api` until the second result is called.
local function library_environment(api)
    local reduced = proxy(forwarding_to(setmetatable(api, strict)))
    local metatable = forwarding_to(setmetatable({ redis = reduced, server = reduced }, strict))
    return setmetatable({}, metatable), function()
        metatable.__index = visible
    end
end

return {
    new_environment = new_environment, library_environment = library_environment, compile = compile, checked = checked,
}
