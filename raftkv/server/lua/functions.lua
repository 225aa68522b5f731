-- Runs the code of a library, and collects what it passes to `redis.register_function`. The errors are Redis's.

local server, sandbox = ...

local LOAD_SECONDS = 0.5 -- of processor time, so that a busy machine refuses no library
local INSTRUCTIONS_PER_CHECK = 1000
local FLAGS = { "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys" } -- as in libraries.py

local callbacks, registered -- those of the library that is loading

local function raise(text)
    error({ err = "ERR " .. text })
end

local function as_text(value, problem)
    if type(value) ~= "string" and type(value) ~= "number" then
        raise(problem)
    end
    return tostring(value)
end

local function as_bits(flags)
    if type(flags) ~= "table" then
        raise("flags argument to redis.register_function must be a table representing function flags")
    end
    local given, bits = {}, 0
    for _, flag in ipairs(flags) do
        given[as_text(flag, "unknown flag given"):lower()] = true
    end
    for index, flag in ipairs(FLAGS) do
        bits = bits + (given[flag] and 2 ^ (index - 1) or 0)
        given[flag] = nil
    end
    if next(given) then
        raise("unknown flag given")
    end
    return bits
end

local function named_arguments(arguments)
    if type(arguments) ~= "table" then
        raise("calling redis.register_function with a single argument is only applicable to Lua table "
            .. "(representing named arguments).")
    end
    local name, callback, description, flags
    for key, value in pairs(arguments) do
        local argument = as_text(key, "named argument key given to redis.register_function is not a string"):lower()
        if argument == "function_name" then
            name = as_text(value, "function_name argument given to redis.register_function must be a string")
        elseif argument == "description" then
            description = as_text(value, "description argument given to redis.register_function must be a string")
        elseif argument == "flags" then
            flags = as_bits(value)
        elseif argument ~= "callback" then
            raise("unknown argument given to redis.register_function")
        elseif type(value) ~= "function" then
            raise("callback argument given to redis.register_function must be a function")
        else
            callback = value
        end
    end
    if not name then
        raise("redis.register_function must get a function name argument")
    elseif not callback then
        raise("redis.register_function must get a callback argument")
    end
    return name, callback, description, flags
end

local function positional_arguments(name, callback)
    name = as_text(name, "first argument to redis.register_function must be a string")
    if type(callback) ~= "function" then
        raise("second argument to redis.register_function must be a function")
    end
    return name, callback
end

local function register_function(...)
    local count = select("#", ...)
    if not callbacks then
        raise("redis.register_function can only be called on FUNCTION LOAD command")
    elseif count < 1 or count > 2 then
        raise("wrong number of arguments to redis.register_function")
    end
    local name, callback, description, flags = (count == 1 and named_arguments or positional_arguments)(...)
    if not name:find("^[%w_]+$") then
        raise("Library names can only contain letters, numbers, or underscores(_) "
            .. "and must be at least one character long")
    elseif callbacks[name] then
        raise("Function already exists in the library")
    end
    callbacks[name] = callback
    registered[#registered + 1] = { name, description or false, flags or 0 }
end

-- All that a library sees while it loads.
local api = { register_function = register_function, log = server.log, SERVER_NAME = server.SERVER_NAME }
for name, value in pairs(server) do
    if name:find("^LOG_") or name:find("_VERSION") then
        api[name] = value
    end
end

local function limit_time()
    local deadline = os.clock() + LOAD_SECONDS
    debug.sethook(function()
        if os.clock() > deadline then
            debug.sethook()
            raise("FUNCTION LOAD timeout")
        end
    end, "", INSTRUCTIONS_PER_CHECK)
end

-- Run a compiled library. Return its callbacks by name and the list of its functions, or nil and an error.
return function(chunk, is_timed)
    local environment, finish_loading = sandbox.library_environment(api)
    setfenv(chunk, environment)
    callbacks, registered = {}, {}
    local ok, problem = sandbox.checked(pcall(function()
        if is_timed then
            limit_time()
        end
        chunk()
        debug.sethook()
    end))
    debug.sethook()
    finish_loading()
    local by_name, list = callbacks, registered
    callbacks, registered = nil, nil
    if ok then
        return by_name, list
    end
    return nil, "ERR Error registering functions: " .. (type(problem) == "table" and problem.err or "ERR " .. problem)
end
