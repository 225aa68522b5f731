"""The Lua code that the state holds. `kv.scripts` applies it.

Modules:
    script_cache     the stored scripts
    libraries        the stored libraries of functions
    library_format   the first line of a library, and its dump
"""
