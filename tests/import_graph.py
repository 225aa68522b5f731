"""Imports all of raftkv, and prints as JSON which modules each module imports while it runs, in order.

Run it in a new interpreter, with `python -m tests.import_graph`. Imports that find their module loaded count too.
"""

import builtins
import importlib
import importlib.util
import json
import sys
from pathlib import Path

_NOT_IMPORTED = {"__main__", "pyinstaller", "site_packages"}
"""Programs, and files that other tools run."""

imports = {}


def _record(name):
    frame = sys._getframe()
    while frame.f_code.co_name != "<module>" or "__spec__" not in frame.f_globals:
        frame = frame.f_back
    imports.setdefault(frame.f_globals["__name__"], {}).setdefault(name)


def _record_imports():
    statement, function = builtins.__import__, importlib.import_module

    def recording_statement(name, globals=None, locals=None, fromlist=(), level=0):  # as in `__import__`
        absolute = importlib.util.resolve_name("." * level + name, globals["__package__"]) if level else name
        _record(absolute)
        module = statement(name, globals, locals, fromlist, level)
        for part in fromlist or ():
            if f"{absolute}.{part}" in sys.modules:
                _record(f"{absolute}.{part}")
        return module

    def recording_function(name, package=None):
        _record(importlib.util.resolve_name(name, package))
        return function(name, package)

    builtins.__import__, importlib.import_module = recording_statement, recording_function
    lazy = importlib.import_module("raftkv.support.lazy")
    load = lazy._load
    lazy._load = lambda module, package: load(module, {"__name__": package["__name__"]})  # as at the first use


def main():
    _record_imports()
    importlib.import_module("django.conf").settings.configure()  # `raftkv.tasks.django` reads them
    root = Path(__file__).parent.parent
    for path in sorted((root / "raftkv").rglob("*.py")):
        parts = path.relative_to(root).with_suffix("").parts
        if _NOT_IMPORTED.isdisjoint(parts):
            importlib.import_module(".".join(parts).removesuffix(".__init__"))
    json.dump({name: list(imported) for name, imported in imports.items() if name != "__main__"}, sys.stdout)


if __name__ == "__main__":
    main()
