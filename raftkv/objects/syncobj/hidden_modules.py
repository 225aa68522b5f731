"""Names the file of a program, such as its own `secrets.py`, that hides a standard module which raftkv needs.

A process has one module of each name, so either raftkv or the program gets the wrong one. That is often harmless, so
nothing is refused in advance. This module is imported before the rest of the package, and needs no module that could be
hidden. While Python imports the package for the launcher, it also explains a failure of that import.
"""

import os
import sys
from collections.abc import Iterable, Iterator
from importlib.machinery import PathFinder
from types import ModuleType, TracebackType
from typing import Final

_STANDARD_LIBRARY: Final = os.path.dirname(os.__file__) + os.sep
_LAUNCHER: Final = "raftkv.objects.syncobj.launcher"
"""Its frames are below those of the program."""
_usual_hook: Final = sys.excepthook


def conflicts(imported: Iterable[str]) -> list[str]:
    """Return advice for each standard module among `imported` that a file hides."""
    return list(filter(None, map(_advice, sorted(imported))))


def explain(error: BaseException) -> str:
    """Return advice if a hidden module has caused `error` or one of its causes, and otherwise ""."""
    seen: list[BaseException] = []
    cause: BaseException | None = error
    while cause is not None and cause not in seen:
        for name in _blamed_modules(cause):
            if advice := _advice(name):
                return f"{advice} ({type(cause).__name__}: {cause})"
        seen.append(cause)
        cause = cause.__cause__
    return ""


def stop_explaining_imports() -> None:
    """Leave uncaught exceptions to the usual hook."""
    if sys.excepthook is _explain_import:
        sys.excepthook = _usual_hook


def _advice(name: str) -> str:
    """Return advice if a file hides the standard module `name`, whichever of the two has been imported."""
    if name not in sys.stdlib_module_names:
        return ""
    spec = getattr(sys.modules.get(name), "__spec__", None)
    if spec is not None and not spec.has_location:  # built-in and frozen modules come before all files
        return ""
    file = _program_file(spec) or _program_file(PathFinder.find_spec(name))
    if not file:
        return ""
    path = os.path.dirname(file) if os.path.basename(file) == "__init__.py" else file
    return f"{path} hides the standard module {name}, which raftkv needs; rename it, and change its imports"


def _program_file(spec: object) -> str:
    """Return the Python file of the module `spec`, unless it belongs to the standard library."""
    file: str = getattr(spec, "origin", None) or ""
    return file if file.endswith(".py") and not file.startswith(_STANDARD_LIBRARY) else ""


def _blamed_modules(error: BaseException) -> Iterator[str]:
    """Yield the modules that `error` may be about. A program's own mistake with its own module does not count."""
    frames, entry = [], error.__traceback__
    while entry is not None:
        frames.append((str(entry.tb_frame.f_globals.get("__name__")), entry.tb_frame.f_code.co_name))
        entry = entry.tb_next
    in_raftkv = any(module.startswith("raftkv.") and module != _LAUNCHER for module, _ in frames)
    name = ""
    if isinstance(error, ImportError):
        name = (error.name or "").partition(".")[0]
    elif isinstance(error, AttributeError) and isinstance(error.obj, ModuleType):
        name = error.obj.__name__
    spec = getattr(sys.modules.get(name), "__spec__", None)
    if in_raftkv or (spec is not None and not _program_file(spec)):
        yield name
    if in_raftkv:
        yield from (module for module, function in frames if function == "<module>" and module not in sys.modules)


def _explain_import(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
    if found := explain(error):
        sys.stderr.write(f"raftkv: error: {found}\n")
    else:
        sys.stderr.writelines(f"raftkv: warning: {advice}\n" for advice in conflicts(sys.modules))
        _usual_hook(kind, error, traceback)


if sys.argv[:1] == ["-m"] and any(word.endswith("raftkv.objects.syncobj") for word in sys.orig_argv):
    sys.excepthook = _explain_import
