"""Runs before a frozen application. If a node has started this process for Lua, the application never runs."""

from __future__ import annotations

import sys

sys.raftkv_lua_flag = "--raftkv-lua-child"  # type: ignore[attr-defined]
if sys.argv[1:2] == [sys.raftkv_lua_flag]:  # type: ignore[attr-defined]
    from raftkv.lua.child import main

    main(*sys.argv[2:])
