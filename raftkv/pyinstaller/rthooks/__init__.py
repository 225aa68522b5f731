"""The runtime hooks that `rthooks.dat` lists.

- `run_lua_child`: lets the frozen application stand in for Python as the Lua child process.
"""
