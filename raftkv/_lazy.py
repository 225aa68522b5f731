"""What `raftkv` has that is loaded when it is first named: `import raftkv` stays quick, and loads no server."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Final

_OF_OBJECTS: Final = frozenset(
    {
        "Machine", "Node", "ReplicatedCounter", "ReplicatedDict", "ReplicatedList", "ReplicatedQueue", "ReplicatedSet", "command", "query",
    }
)  # fmt: skip


def __getattr__(name: str) -> object:
    """The attribute `name` of the package `raftkv`, where it has none yet."""
    if name in _OF_OBJECTS:
        return getattr(import_module("raftkv.objects"), name)
    if name == "aio":
        return import_module("raftkv.aio")
    raise AttributeError(f"module 'raftkv' has no attribute {name!r}")


def __dir__() -> list[str]:
    """The names of the package `raftkv`, for whoever completes them."""
    return sorted({*vars(sys.modules["raftkv"]), *_OF_OBJECTS, "aio"})
