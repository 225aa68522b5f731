"""Lazy attributes of packages. They keep imports fast, and let several threads import at once.

A thread that imports a module holds that module's lock while it waits for the package. If the package imported the module,
another thread could take the two locks in the opposite order, and Python would raise its `_DeadlockError`.
"""

import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec


def lazy_exports(package: str, modules: dict[str, str]) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return the `__getattr__` and `__dir__` of `package`, which import its submodules on first use.

    `modules` maps each submodule to the names that the package exports from it, separated by spaces. A module
    of another package is given by its full name.
    """
    homes = {name: module for module, names in modules.items() for name in names.split()}
    namespace = vars(sys.modules[package])

    def attribute(name: str) -> object:
        if name in homes:
            return getattr(_load(homes[name], namespace), name)
        if name.isidentifier() and not name.startswith("_") and find_spec(f"{package}.{name}") is not None:
            return import_module(f"{package}.{name}")
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return attribute, lambda: sorted({*namespace, *namespace["__all__"]})


def _load(module: str, package: dict[str, object]) -> object:
    """Return a module. One that is bound in its package is complete, and is also found while the interpreter exits."""
    name = module if module.startswith("raftkv.") else f"{package['__name__']}.{module}"
    return package.get(module) or import_module(name)
