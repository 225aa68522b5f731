"""Finds a Python for raftkv's child processes. `sys.executable` may be a host such as uWSGI, or a frozen application."""

import sys
from pathlib import Path


def python_executable() -> str:
    """Return the path of an interpreter of this Python's version.

    Raises:
        FileNotFoundError: there is none.
    """
    if not getattr(sys, "frozen", False):  # there, `sys.executable` would start the application a second time
        if Path(sys.executable or "").name.startswith("python"):
            return sys.executable
        installed = Path(sys.base_exec_prefix, "bin", f"python{sys.version_info.major}.{sys.version_info.minor}")
        if installed.exists():
            return str(installed)
        if sys.executable and sys.orig_argv:  # it has parsed Python's command line, so it is Python under another name
            return sys.executable
    raise FileNotFoundError(
        f"sys.executable is {sys.executable!r}, which is not Python; set it to an interpreter of the same version"
    )


def child_command(module: str, *python_arguments: str) -> list[str]:
    """Return the command that calls `main` of `module` in a new process, as Python does with `python_arguments`.

    Raises:
        FileNotFoundError: there is no interpreter.
    """
    if flag := getattr(sys, "raftkv_child_flag", None):  # see `raftkv.pyinstaller`
        return [sys.executable, flag, module]
    return [python_executable(), *python_arguments]
