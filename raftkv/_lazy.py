"""Lazy attributes of packages, which keep imports fast, and keep the server out of programs that only use a client."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from typing import Final

_FROM_OBJECTS: Final = frozenset(
    {
        "Machine", "Node", "ReplicatedCounter", "ReplicatedDict", "ReplicatedList", "ReplicatedQueue",
        "ReplicatedSet", "command", "query",
    }
)  # fmt: skip
_FROM_COORDINATION: Final = frozenset({"Barrier", "Election", "Lease", "Lock", "Registry", "Semaphore"})
_FROM_TASKS: Final = frozenset({"Fail", "Job", "Retry", "SoftTimeout", "Tasks"})


def lazy_exports(package: str, modules: dict[str, str]) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return the `__getattr__` and `__dir__` of `package`, which import its submodules on first use.

    `modules` maps each submodule to the names that the package exports from it, separated by spaces. A module
    of another package is given by its full name.
    """
    homes = {
        name: module if module.startswith("raftkv.") else f"{package}.{module}"
        for module, names in modules.items()
        for name in names.split()
    }

    def attribute(name: str) -> object:
        if name in homes:
            return getattr(import_module(homes[name]), name)
        if name.isidentifier() and not name.startswith("_") and find_spec(f"{package}.{name}") is not None:
            return import_module(f"{package}.{name}")
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return attribute, lambda: sorted({*vars(sys.modules[package]), *homes})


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
