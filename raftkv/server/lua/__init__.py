"""The Lua 5.1 interpreter in which a leader runs scripts: a sandboxed child process.

Lua can crash, hang or exhaust memory in ways that no hook catches, so it never runs inside a node. The state machine
reaches it through `kv.scripts.interpreter.Interpreter`. docs/internals/scripts.md describes the whole mechanism.

::

    process.py     `LuaProcess`: starts the child, serves its calls, and kills it at a limit
    pipes.py       the connection to the child
    child.py       the child's main program, which only creates the Lua state
    confinement.py what the operating system forbids the child
    string_hash.py makes Lua hash whole strings
    main.lua       the child's loop, the `redis` library and the conversion of replies
    unread_calls.lua    finds the calls that a script need not wait for
    functions.lua  loads a library of functions
    sandbox.lua    the globals that a script sees
    cjson.lua, cmsgpack.lua, bit.lua, struct.lua    the libraries that Redis offers to scripts
"""
