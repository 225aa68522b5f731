-- The loop of the Lua child process, the `redis` library, and the conversion between Lua values and replies.
--
-- The node writes RESP to standard input: a job, and then the reply to each request of the script. The child writes
-- frames to standard output: a kind, a length of 4 bytes, and a payload. process.py lists the kinds.

local sources, confinement_problem, redis_version = ...

local function include(name, ...)
    return assert(loadstring(sources[name .. ".lua"], "@" .. name .. ".lua"))(...)
end

local char, byte, sub, format, concat = string.char, string.byte, string.sub, string.format, table.concat
local type, tonumber, rawget, select, next = type, tonumber, rawget, select, next
local input, output, exit, getinfo = io.stdin, io.stdout, os.exit, debug.getinfo
local in_coroutine = coroutine.running

local MAX_REPLY_DEPTH = 32
local MAX_REPEATED_VALUES, SLOT_BYTES = 1000000, 16
local TOO_MANY_REPEATS = "tables that occur more than once repeat over " .. MAX_REPEATED_VALUES .. " values"
local COLLECT_ABOVE_KIB = 16 * 1024
local MAX_UNREAD_CALLS = 256 -- in a row, so that a loop learns of an error
local STEPS_PER_REPORT = 4096
-- The memory that may be in use, with instances of libraries, when a script or a function starts. child.py sets the total.
local BEFORE_SCRIPT_KIB, BEFORE_FUNCTION_KIB = MEMORY_KIB / 8, MEMORY_KIB / 2

local library_steps = 0

-- Code that Redis has in C calls this for each value, or with a `count` of steps of a few microseconds each. The node
-- does not count that work against the script.
local function step(count)
    library_steps = library_steps + (count or 1)
    while library_steps >= STEPS_PER_REPORT do
        library_steps = library_steps - STEPS_PER_REPORT
        output:write("w\0\0\0\0")
        output:flush()
    end
end

-- A table may be in another several times, so 30 small tables can stand for a billion values. Each value that an
-- encoder visits for the first time takes a slot of Lua's memory, which bounds their number without any record of them.
local walk, values_left = {}, 0

function walk.begin()
    values_left = collectgarbage("count") * 1024 / SLOT_BYTES + MAX_REPEATED_VALUES
end

function walk.visit(steps)
    values_left = values_left - 1
    if values_left < 0 then
        error(TOO_MANY_REPEATS, 0)
    end
    step(steps)
end

local struct = include("struct", step)
local cmsgpack, pack_integer, big_endian = include("cmsgpack", struct, step, walk)
local new_cjson = assert(loadstring(sources["cjson.lua"], "@cjson.lua"))
local cjson, reset_cjson = new_cjson(new_cjson, step, walk, newproxy())
local rewrite_unread_calls = include("unread_calls")

-- Talking to the node.

output:setvbuf("full", 65536)

local read, write, flush = input.read, output.write, output.flush

-- Numbers below 256, encoded in advance: as a frame's length, the start of a string or of an array, and an integer.
local LENGTHS, STRINGS, ARRAYS, INTEGERS = {}, {}, {}, {}
for size = 0, 255 do
    INTEGERS[size] = pack_integer(size)
    LENGTHS[size], STRINGS[size], ARRAYS[size] = big_endian(size), char(0xC4, size), "\221" .. big_endian(size)
end

local function send(kind, payload)
    write(output, kind, LENGTHS[#payload] or big_endian(#payload), payload)
    flush(output)
end

local function out_of_memory()
    output:write("m\0\0\0\0")
    output:flush()
    exit(1)
end

local function binary(text)
    return (STRINGS[#text] or "\198" .. big_endian(#text)) .. text
end

-- The first lines of short strings, with their sizes.
local SIZES = {}
for size = 1, 255 do
    SIZES["$" .. size .. "\r"] = size
end

-- The most common replies that are a single line, with their values.
local CONSTANTS = { ["$-1\r"] = false, [":0\r"] = 0, [":1\r"] = 1 }

-- Read one RESP value, converted as Redis converts replies for Lua. The second result is true for an error.
local function receive()
    local line = read(input, "*l") or exit(0)
    if SIZES[line] then
        return (read(input, SIZES[line], 2))
    elseif CONSTANTS[line] ~= nil then
        return CONSTANTS[line]
    elseif line == "+OK\r" then
        return { ok = "OK" }
    end
    local kind, text = byte(line), sub(line, 2, -2)
    if kind == 58 then -- :
        return tonumber(text)
    elseif kind == 36 then -- $
        local size = tonumber(text)
        if size < 0 then
            return false
        end
        if size == 0 then
            read(input, 2)
            return ""
        end
        return (read(input, size, 2))
    elseif kind == 43 then -- +
        return { ok = text }
    elseif kind == 42 then -- *
        local count, items = tonumber(text), {}
        for index = 1, count do
            items[index] = receive()
        end
        return count >= 0 and items
    elseif kind == 45 then -- -
        return { err = text }, true
    elseif kind == 37 or kind == 126 then -- % and ~
        local items = {}
        for _ = 1, tonumber(text) do
            local key = receive()
            items[key] = kind == 126 or receive()
        end
        return kind == 37 and { map = items } or { set = items }
    elseif kind == 44 then -- ,
        return { double = tonumber(text) }
    elseif kind == 35 then -- #
        return text == "t"
    end
    return nil -- _
end

-- A script can catch a stack overflow that interrupts `ask`. The unread reply would then pass for the next one, or for
-- a job, so the process must end.
local asking = false

local function check_connection()
    if asking then
        exit(1)
    end
end

local function ask(kind, payload)
    check_connection()
    asking = true
    write(output, kind, LENGTHS[#payload] or big_endian(#payload), payload)
    flush(output)
    local reply, failed = receive()
    asking = false
    return reply, failed
end

-- The redis library.

local protocol, failed_command, unread_calls, may_catch

local function raise(text)
    error({ err = "ERR " .. text })
end

-- Formatting an integer is several times faster. Zero may have a sign.
local function number_text(number)
    return (format(number % 1 == 0 and number > 0 and number < 2 ^ 31 and "%d" or "%.17g", number))
end

-- Return a command in msgpack, or nil and an error.
local function encode_command(...)
    local count, name, key, third, fourth = select("#", ...), ...
    if count <= 4 and type(name) == "string" and type(key) == "string" and #name + #key < 256 then -- the most common
        if count == 2 then
            return "\146" .. STRINGS[#name] .. name .. STRINGS[#key] .. key
        end
        if type(third) == "number" then
            third = number_text(third)
        end
        local size = type(third) == "string" and STRINGS[#third]
        if size and count == 3 then
            return "\147" .. STRINGS[#name] .. name .. STRINGS[#key] .. key .. size .. third
        elseif size and type(fourth) == "string" and #fourth < 256 then
            return "\148" .. STRINGS[#name] .. name .. STRINGS[#key] .. key .. size .. third .. STRINGS[#fourth] .. fourth
        end
    end
    local parts = { ... }
    if count == 0 then
        return nil, { err = "ERR Please specify at least one argument for this redis lib call" }
    elseif count > 64 then
        step(count / 4)
    end
    for index = 1, count do
        local argument = parts[index]
        local argument_type = type(argument)
        if argument_type == "number" then
            argument = number_text(argument)
        elseif argument_type ~= "string" then
            return nil, { err = "ERR Lua redis lib command arguments must be strings or integers" }
        end
        parts[index] = (STRINGS[#argument] or "\198" .. big_endian(#argument)) .. argument
    end
    return (ARRAYS[count] or "\221" .. big_endian(count)) .. concat(parts)
end

-- Send a command, and return its reply and whether that is an error.
local function request(kind, ...)
    local encoded, problem = encode_command(...)
    if not encoded then
        return problem, true
    end
    unread_calls = 0
    return ask(kind, encoded)
end

local major, minor, patch = redis_version:match("(%d+)%.(%d+)%.(%d+)")
local redis = {
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = redis_version, REDIS_VERSION_NUM = major * 0x10000 + minor * 0x100 + patch, -- as in INFO
}

function redis.call(...)
    local reply, failed = request(protocol, ...)
    if failed then
        failed_command = ...
        error(reply)
    end
    return reply
end

function redis.pcall(...)
    return (request(protocol, ...))
end

local LINES = setmetatable({}, { __index = function(known, line)
    known[line] = big_endian(line)
    return known[line]
end })

-- Make a call that is a statement on `line` (unread_calls.lua). It is sent with the next frame that needs an answer.
local function statement(line, callee, ...)
    local command = (callee == redis.call or callee == redis.pcall)
        and unread_calls < MAX_UNREAD_CALLS
        and not (may_catch or in_coroutine())
        and encode_command(...)
    if not command then
        callee(...)
        return
    end
    check_connection()
    unread_calls = unread_calls + 1
    write(output, "u", LENGTHS[#command + 4] or big_endian(#command + 4), LINES[callee == redis.call and line or 0], command)
end

function redis.acl_check_cmd(...)
    local reply, failed = request("a", ...)
    if failed then
        error(reply)
    end
    return reply == 1
end

function redis.sha1hex(...)
    if select("#", ...) ~= 1 then
        raise("wrong number of arguments")
    end
    local text = ...
    return (ask("h", (type(text) == "string" or type(text) == "number") and tostring(text) or ""))
end

function redis.setresp(...)
    if select("#", ...) ~= 1 then
        raise("redis.setresp() requires one argument.")
    end
    local version = tonumber((...))
    if version ~= 2 and version ~= 3 then
        raise("RESP version must be 2 or 3.")
    end
    protocol = tostring(version)
end

function redis.status_reply(...)
    if select("#", ...) ~= 1 or type((...)) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    return { ok = ... }
end

function redis.error_reply(...)
    if select("#", ...) ~= 1 or type((...)) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    local text = (...):gsub("^%-", ""):gsub("[\r\n]+$", "")
    return { err = text:find(" ", 1, true) and text or "ERR " .. text }
end

function redis.log(level, ...)
    if select("#", ...) == 0 then
        raise("redis.log() requires two arguments or more.")
    elseif not tonumber(level) then
        raise("First argument must be a number (log level).")
    elseif tonumber(level) < 0 or tonumber(level) > 3 then
        raise("Invalid debug level.")
    end
    local words = {}
    for index = 1, select("#", ...) do
        local word = select(index, ...)
        if type(word) == "string" or type(word) == "number" then
            words[#words + 1] = word
        end
    end
    send("l", char(math.floor(level)) .. sub(concat(words, " "), 1, 1024))
end

-- Scripts written for Redis before 5.0 ask for their calls to be replicated, which they always are.
function redis.replicate_commands()
    return true
end

-- Every write is replicated whatever the flags say, because all replicas must have the same state.
function redis.set_repl(...)
    local flags = tonumber((...) or 0) or 0
    if select("#", ...) ~= 1 then
        raise("redis.set_repl() requires two arguments.") -- as Redis words it
    elseif flags <= -1 or flags >= redis.REPL_ALL + 1 then
        raise("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
    end
end

-- These do nothing in Redis either, outside its debugger.
function redis.breakpoint()
    return false
end

function redis.debug() end

-- Valkey's name for the library, with the version of its first release. `redis` lacks these fields, because scripts
-- test them to detect Valkey.
local server = { SERVER_NAME = "raftkv", VALKEY_VERSION = "7.2.5", VALKEY_VERSION_NUM = 0x070205 }
for name, value in pairs(redis) do
    server[name] = value
end

local function before_catching()
    may_catch = true
end

local libraries = {
    redis = redis, server = server, cjson = cjson, cmsgpack = cmsgpack, struct = struct, bit = include("bit", step),
}
local sandbox = include("sandbox", out_of_memory, libraries, statement, before_catching)
local new_environment, compile, checked = sandbox.new_environment, sandbox.compile, sandbox.checked
local load_library = include("functions", server, sandbox)

-- Results. They are sent in msgpack, where the first item of an array says what it is.

local STATUS, ERROR, LIST, MAP, SET, DOUBLE = "\1", "\2", "\3", "\4", "\5", "\6"

local function tagged(tag, text)
    return "\146" .. tag .. binary(text)
end

local function container(tag, parts)
    return (ARRAYS[#parts + 1] or "\221" .. big_endian(#parts + 1)) .. tag .. concat(parts)
end

local function field(value, name, kind)
    local found = rawget(value, name)
    return type(found) == kind and found
end

-- Return whether a table is certainly a plain list, with less work than looking for each special field.
local function is_short_list(value)
    local key = nil
    for _ = 1, 4 do
        key = next(value, key)
        if type(key) ~= "number" then
            return key == nil
        end
    end
    return false
end

local encode

local function encode_list(value, depth)
    local parts, count, item = {}, 0, rawget(value, 1)
    while item ~= nil do
        count = count + 1
        parts[count] = encode(item, depth + 1)
        item = rawget(value, count + 1)
    end
    return container(LIST, parts)
end

function encode(value, depth)
    walk.visit(2)
    local kind = type(value)
    if kind == "string" then
        return binary(value)
    elseif kind == "number" then
        return INTEGERS[value] or pack_integer(value > -2 ^ 63 and value < 2 ^ 63 and math.modf(value) or -2 ^ 63)
    elseif kind == "boolean" and protocol == "3" then
        return value and "\195" or "\194"
    elseif kind ~= "table" then
        return value == true and "\1" or "\192"
    elseif depth > MAX_REPLY_DEPTH then
        return tagged(ERROR, "ERR reached lua stack limit")
    elseif is_short_list(value) then
        return encode_list(value, depth)
    elseif field(value, "err", "string") then
        return tagged(ERROR, value.err)
    elseif field(value, "ok", "string") then
        return tagged(STATUS, value.ok)
    elseif field(value, "double", "number") then
        return tagged(DOUBLE, format("%.17g", value.double))
    elseif field(value, "big_number", "string") then
        return binary((value.big_number:gsub("[\r\n]", " ")))
    elseif field(value, "verbatim_string", "table") and field(value.verbatim_string, "string", "string") then
        return binary(value.verbatim_string.string)
    end
    local parts = {}
    local map, set = field(value, "map", "table"), field(value, "set", "table")
    if map or set then
        for key, item in next, map or set do
            parts[#parts + 1] = encode(key, depth + 1)
            parts[#parts + 1] = map and encode(item, depth + 1) or nil
        end
        return container(map and MAP or SET, parts)
    end
    return encode_list(value, depth)
end

local function encode_result(value)
    walk.begin()
    local ok, result = pcall(encode, value, 1)
    if result == TOO_MANY_REPEATS then
        return tagged(ERROR, "ERR the result is too large: " .. result)
    end
    return ok and result or error(result, 0)
end

-- Running scripts.

-- `return redis.call(...)` is a tail call, which removes the script's frame from the stack. Find its line in the text.
local function line_of_tail_call(source, body)
    local number, found, span = 0, nil, getinfo(body, "S")
    local command = type(failed_command) == "string" and failed_command or ""
    for line in source:gmatch("([^\n]*)\n?") do
        number = number + 1
        local inside = span.what == "main" or number >= span.linedefined and number <= span.lastlinedefined
        if inside and line:find("return%s+[%w_.]+%s*%(") and (not found or line:find(command, 1, true)) then
            found = number
        end
    end
    return found or 1
end

local chunk_name -- of the code that is running

local function with_line(problem)
    for level = 2, 40 do
        local frame = getinfo(level, "Sl")
        if frame and frame.source == chunk_name then
            return { problem, frame.currentline }
        end
    end
    return { problem }
end

-- Call `start`, which runs the function `body` from `source`. Return the encoded result.
local function run(start, body, source, name)
    protocol, failed_command, unread_calls, may_catch = "2", nil, 0, false
    reset_cjson()
    local ok, result = checked(xpcall(start, with_line))
    check_connection()
    if ok then
        return encode_result(result)
    end
    local problem, line = result, nil
    if type(result) == "table" then
        problem, line = result[1], result[2]
    end
    if not line then
        line = line_of_tail_call(source, body)
        local prefix = sub(chunk_name, 2) .. ":"
        if type(problem) == "string" and not problem:find("^" .. prefix) then
            problem = format("%s%d: ", prefix, line) .. problem
        end
    end
    local text
    if type(problem) == "table" then
        text = field(problem, "err", "string") or "ERR unknown error"
    else
        text = "ERR " .. tostring(problem)
    end
    return tagged(ERROR, text .. format(" script: %s, on %s:%d.", name, chunk_name, line))
end

local function compile_rewritten(source, name)
    local chunk, problem = compile(source, name)
    local rewritten = chunk and rewrite_unread_calls(source, name == "@user_function")
    return rewritten and compile(rewritten, name) or chunk, problem -- two more arguments may be too many
end

local scripts, instances = {}, {} -- by the hash of their source

local function run_script(sha, keys, arguments, seed)
    local script = scripts[sha]
    chunk_name = "@user_script"
    setfenv(script.chunk, new_environment(keys, arguments, seed))
    return run(script.chunk, script.chunk, script.source, sha)
end

-- Running functions.

local has_loaded = false -- whether libraries may hold memory, if only as garbage

-- Return what functions.lua does. A library that is stored already has the whole time limit of the call.
local function instantiate(source, is_stored)
    has_loaded = true
    local chunk, problem = (is_stored and compile_rewritten or compile)(source, "@user_function")
    if not chunk then
        return nil, "ERR Error compiling function: " .. problem
    end
    return load_library(chunk, not is_stored)
end

local function inspect_library(source)
    local callbacks, result = instantiate(source, false)
    protocol = "2"
    return callbacks and encode_result(result) or tagged(ERROR, result)
end

local function call_function(sha, keys, arguments, seed, name)
    if not instances[sha] then
        local source = ask("c", "")
        local callbacks, problem = instantiate(source, true)
        if not callbacks then
            return tagged(ERROR, problem)
        end
        instances[sha] = { callbacks = callbacks, source = source }
    end
    local callback = instances[sha].callbacks[name]
    if not callback then
        return tagged(ERROR, "ERR the library did not register " .. name .. " on this leader; load it again")
    end
    chunk_name = "@user_function"
    new_environment(nil, nil, seed)
    return run(function() return callback(keys, arguments) end, callback, instances[sha].source, name)
end

local kept_kib = 0

local function collect()
    new_environment({}, {}, 0)
    collectgarbage()
    kept_kib = collectgarbage("count")
end

-- Drop the instances unless a collection leaves half of `limit_kib` free. With less, every job might need one.
local function evict_above(limit_kib)
    if has_loaded and collectgarbage("count") > limit_kib then
        collect()
        if kept_kib > limit_kib / 2 then
            instances, has_loaded = {}, false
            collect()
        end
    end
end

-- Read a job. Its first item is the action, and room is made before the others take memory.
local function receive_job()
    local count = tonumber(sub(read(input, "*l") or exit(0), 2, -2))
    local action = receive()
    evict_above((action == "run" or action == "compile") and BEFORE_SCRIPT_KIB or BEFORE_FUNCTION_KIB)
    local job = { action }
    for index = 2, count do
        job[index] = receive()
    end
    return job
end

local function serve()
    local job = receive_job()
    local action, sha = job[1], job[2]
    if action == "run" then
        send("r", run_script(sha, job[3], job[4], job[5]))
    elseif action == "call" then
        send("r", call_function(sha, job[3], job[4], job[5], job[6]))
    elseif action == "inspect" then
        send("r", inspect_library(job[2]))
    elseif action == "reset" then
        instances[sha] = nil
    elseif action == "compile" then
        local chunk, problem = compile_rewritten(job[3], "@user_script")
        scripts[sha] = chunk and { chunk = chunk, source = job[3] }
        send("r", chunk and "\192" or tagged(ERROR, "ERR Error compiling script (new function): " .. problem))
    elseif action == "forget" then
        scripts = {}
    end
end

send("r", confinement_problem)
while true do
    assert(checked(pcall(serve)))
    -- Lua 5.1 does not collect when an allocation fails, so one script's garbage would count against the next.
    if collectgarbage("count") > kept_kib + COLLECT_ABOVE_KIB then
        collect()
    end
end
