"""Puts this directory on the PYTHONPATH of new processes, while `os.environ` keeps the user's value.

A program may read that variable, or set it only when it is missing. So the directory goes into the process's real
environment, which children inherit, and into each copy of `os.environ` that `subprocess.Popen` is given.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from types import ModuleType
    from typing import Any

_DIRECTORY = os.path.dirname(os.path.abspath(__file__))


def with_directory(environment: Mapping[str, str]) -> str:
    """Return the PYTHONPATH of `environment`, with this directory first."""
    given = os.fsdecode(environment.get("PYTHONPATH", ""))
    if given.split(os.pathsep)[0] == _DIRECTORY:
        return given
    return _DIRECTORY + os.pathsep + given if given else _DIRECTORY


def pass_on(subprocess: ModuleType) -> None:
    """Give the directory to the processes that this one starts."""
    from functools import wraps

    start = subprocess.Popen.__init__

    @wraps(start)
    def start_with_directory(*args: Any, **options: Any) -> None:
        environment = options.get("env", {})
        if (isinstance(environment, dict) or environment is os.environ) and "_RAFTKV_LAUNCHED" in environment:
            options["env"] = {**environment, "PYTHONPATH": with_directory(environment)}
        start(*args, **options)

    subprocess.Popen.__init__ = start_with_directory
    os.putenv("PYTHONPATH", with_directory(os.environ))
