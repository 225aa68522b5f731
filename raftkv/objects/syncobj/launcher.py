"""Runs a Python program with `pysyncobj` redirected to raftkv.

The program runs in this process, so its arguments, signals and exit code need no forwarding. It stays the module
`__main__` after its last line, unlike with `runpy`, because its threads and exit handlers may still pickle its classes.
"""

from __future__ import annotations

import argparse
import builtins
import importlib.util
import multiprocessing
import os
import shutil
import sys
import sysconfig
from pathlib import Path
from types import CodeType, ModuleType
from typing import Final

from raftkv.errors import InvalidSettings

_REDIRECT: Final = "raftkv.objects.syncobj.redirect"


def main() -> None:
    """Run the program that the command line names, or exit with 2 if it is no Python program."""
    parser = argparse.ArgumentParser(
        prog="python -m raftkv.objects.syncobj",
        usage="%(prog)s [-m] PROGRAM [ARGUMENT ...]",
        description="Run an unedited PySyncObj program on raftkv.",
    )
    parser.add_argument("-m", dest="is_module", action="store_true", help="PROGRAM is the name of a module")
    parser.add_argument("program", metavar="PROGRAM", help="a Python script, or an installed command such as patroni")
    end = 3 if sys.argv[1:2] in (["-m"], ["--"]) else 2
    options = parser.parse_args(sys.argv[1:end])
    del sys.argv[1:end]

    importlib.import_module(_REDIRECT)
    if "forkserver" in multiprocessing.get_all_start_methods():
        multiprocessing.set_forkserver_preload([_REDIRECT, "__main__"])
    module = ModuleType("__main__")
    try:
        code = _load_module(options.program, module) if options.is_module else _load_script(options.program)
    except InvalidSettings as error:
        parser.error(str(error))
    is_path = not options.is_module and os.path.isfile(options.program)
    sys.argv[0] = options.program if is_path else code.co_filename
    vars(module).update(__file__=code.co_filename, __builtins__=builtins)
    sys.modules["__main__"] = module
    exec(code, vars(module))  # noqa: S102 # the program that the user has named


def _load_script(name: str) -> CodeType:
    """Compile the file `name`, or else that command. This environment's commands come before those on the PATH."""
    found = (
        name if os.path.isfile(name) else shutil.which(name, path=sysconfig.get_path("scripts")) or shutil.which(name)
    )
    if found is None:
        raise InvalidSettings(f"there is no file or command {name}; install it for {sys.executable}, or give its path")
    path = Path(found).absolute()
    if not sys.flags.safe_path:
        sys.path[0] = str(path.resolve().parent)
    try:
        return compile(path.read_bytes(), path, "exec", dont_inherit=True)
    except (OSError, SyntaxError, ValueError) as error:
        raise InvalidSettings(
            f"{path} cannot be read as a Python script ({error}); if it only starts one, name that script instead"
        ) from error


def _load_module(name: str, module: ModuleType) -> CodeType:
    """Return the code that ``python -m name`` would run, and prepare `module` for its relative imports."""
    try:
        spec = importlib.util.find_spec(name)
    except (ImportError, ValueError) as error:
        raise InvalidSettings(f"the module {name} cannot be imported: {error}") from error
    if spec is not None and spec.submodule_search_locations is not None:
        return _load_module(f"{name}.__main__", module)
    code: CodeType | None = None
    if spec is not None and spec.loader is not None and hasattr(spec.loader, "get_code"):
        module.__spec__, module.__package__, module.__loader__ = spec, spec.parent, spec.loader
        code = spec.loader.get_code(name)
    if code is None:
        raise InvalidSettings(f"there is no Python module {name}; install it for {sys.executable}")
    return code
