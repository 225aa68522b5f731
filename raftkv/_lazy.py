"""Lazy attributes of the `raftkv` package, which keep `import raftkv` fast and free of the server."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Final

_FROM_OBJECTS: Final = frozenset(
    {
        "Machine", "Node", "ReplicatedCounter", "ReplicatedDict", "ReplicatedList", "ReplicatedQueue",
        "ReplicatedSet", "command", "query",
    }
)  # fmt: skip
_FROM_COORDINATION: Final = frozenset({"Barrier", "Election", "Lease", "Lock", "Registry", "Semaphore"})
_FROM_TASKS: Final = frozenset({"Job", "Tasks"})


def __getattr__(name: str) -> object:
    """Import and return the lazy attribute `name` of the package."""
    if name in _FROM_OBJECTS:
        return getattr(import_module("raftkv.objects"), name)
    if name in _FROM_COORDINATION:
        return getattr(import_module("raftkv.coordination"), name)
    if name in _FROM_TASKS:
        return getattr(import_module("raftkv.tasks"), name)
    if name in ("aio", "fs"):
        return import_module(f"raftkv.{name}")
    raise AttributeError(f"module 'raftkv' has no attribute {name!r}")


def __dir__() -> list[str]:
    """List the package's names, including the lazy ones, for tab completion."""
    return sorted({*vars(sys.modules["raftkv"]), *_FROM_OBJECTS, *_FROM_COORDINATION, *_FROM_TASKS, "aio"})
