"""Runs before a frozen application. If raftkv has started this process as its child, the application never runs."""

import sys
from importlib import import_module

sys.raftkv_child_flag = "--raftkv-child"  # type: ignore[attr-defined]
if sys.argv[1:3] in (
    [sys.raftkv_child_flag, f"raftkv.{name}"]  # type: ignore[attr-defined]
    for name in ("backup.full.child", "backup.upload.worker", "server.lua.child", "tasks.guard")
):
    import_module(sys.argv[2]).main(*sys.argv[3:])
    sys.exit()
