"""The Lua 5.1 interpreter in which a leader runs scripts: a sandboxed child process.

Lua can crash, hang or exhaust memory in ways that no hook catches, so it never runs inside a node. The state machine
reaches it through `kv.scripts.interpreter.Interpreter`. See docs/internals/state-machine.md#scripts.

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

The child is a new Python interpreter that imports only lupa. Lua itself reads RESP from a pipe and writes frames back,
so no script can reach a Python object. The libraries are written in Lua, and run under the script's limits. The child
exits when its parent is gone, and at the memory limit even if the script catches the error.

A call whose reply the script reads takes a round trip to the node, which costs as much as several simple commands. So
the time limit excludes calls. It also excludes the parsing of long input, up to a second plus an allowance for the size.

A call that is a statement is *unread*. The child buffers up to 256 such calls, and sends them with the next call that is
read, or with the result. If an unread call fails, the node reports its error and line, and ignores the rest of the
script. So code that can catch errors waits for every call.

The child instantiates a library of functions at its first call, keyed by the hash of the source. The library's variables
reflect exactly the calls that were applied since then. To keep that true, instances are dropped after a reload, a new
term, a discarded dry run, an undone transaction, a failed unread call, or a call that follows an aborted script in its
batch. Instances are also evicted, so that a script starts with 7/8 of the memory free, and a function with half.
"""
