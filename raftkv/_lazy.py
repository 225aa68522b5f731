"""Lazy attributes of packages, which keep imports fast, and keep the server out of programs that only use a client."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec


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

    return attribute, lambda: sorted({*vars(sys.modules[package]), *sys.modules[package].__all__})
