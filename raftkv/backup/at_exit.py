"""Decides whether an exiting program needs a child process to reach its destination.

Once the main thread has ended, asyncio cannot look up names, and the libraries' exit handlers close their connections.
That affects SFTP and every asynchronous file system. Nothing here imports a library.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from typing import Any

from raftkv.backup.urls import is_s3_or_sftp, protocols_of


def only_child_reaches(where: str) -> bool:
    """Return whether this process can no longer reach `where`, and a new one can."""
    if threading.main_thread().is_alive() or "://" not in where:
        return False
    return is_s3_or_sftp(where) or _suits_child(protocols_of(where)[-1])


def _suits_child(protocol: str) -> bool:
    """A class that the program has registered, or an option that is an object, exists only in this process."""
    system = _loaded("fsspec.registry", "registry").get(protocol)
    if system is None or not (system.async_impl or protocol in ("sftp", "ssh")):
        return False
    installed = _loaded("fsspec.registry", "known_implementations").get(protocol, {}).get("class", "")
    if installed.partition(".")[0] != system.__module__.partition(".")[0]:
        return False
    names = [system.protocol] if isinstance(system.protocol, str) else system.protocol
    return all(_as_json(_loaded("fsspec.config", "conf").get(name, {})) for name in names)


def child_environment() -> dict[str, str]:
    """Return the environment of a child. At exit, it includes the options that the program has given fsspec in memory."""
    environment = dict(os.environ)
    if not threading.main_thread().is_alive():
        for protocol, options in _loaded("fsspec.config", "conf").items():
            if text := _as_json(options):
                name = f"FSSPEC_{protocol.upper()}"
                environment[name] = text
                for option in options:
                    environment.pop(f"{name}_{str(option).upper()}", None)  # it would take precedence
    return environment


def _loaded(module: str, table: str) -> dict[str, Any]:
    return dict(getattr(sys.modules.get(module), table, {}))


def _as_json(options: object) -> str | None:
    try:
        return json.dumps(options, default=os.fspath) if isinstance(options, dict) else None
    except (TypeError, ValueError):
        return None
