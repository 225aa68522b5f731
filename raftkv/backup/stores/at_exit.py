"""Decides whether an exiting program needs a child process to reach its destination, and with which settings.

Once the main thread has ended, asyncio cannot look up names, and the libraries' exit handlers close their connections.
That affects SFTP and every asynchronous file system. Nothing here imports a library into the program.

The environment and fsspec's options belong to the whole program, which may have changed them: for the node's store, as
with renewed keys, or for another store. So a node that has uploaded takes changed settings only if they show its files.

Otherwise the child takes the settings of the last upload. Before the first upload, it takes the current settings,
unless only those of the start reach the bucket. After such a change, the exit waits for up to 30 seconds while the
upload progresses, and then logs `backup_log_incomplete`. `restore_if_empty` lifts that limit.
"""

import json
import os
import sys
import threading
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec import Struct

from raftkv.backup.stores.location import disconnect, locate, reported, with_brief_retries
from raftkv.backup.stores.transfers import OnProgress, ignore_progress
from raftkv.backup.stores.urls import is_s3_or_sftp, protocols_of
from raftkv.errors import BackupError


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


class ExitSettings(Struct, frozen=True):
    """Two values of `current_settings`: the present one, and that of the last upload or else of the node's start."""

    current: str
    earlier: str
    has_uploaded: bool

    def apply(self, where: str, cluster_id: str, on_progress: OnProgress = ignore_progress) -> None:
        """In the child, take the current settings if they reach the backup, and otherwise the earlier ones. It blocks.

        Before the first upload, the earlier ones are only those of the start, and may name no store at all.
        """
        reaches = partial(self._reaches_backup, where, cluster_id, on_progress)
        is_doubtful = self.current != self.earlier and not reaches(self.current)
        _apply(self.earlier if is_doubtful and (self.has_uploaded or reaches(self.earlier)) else self.current)

    def _reaches_backup(self, where: str, cluster_id: str, on_progress: OnProgress, settings: str) -> bool:
        """Another store may have a bucket of the same name, but lacks the node's files."""
        _apply(settings)
        found = False
        with suppress(BackupError):
            location = with_brief_retries(locate(where))
            try:
                with reported(location, "list"):
                    if self.has_uploaded:
                        found = any(cluster_id[:8] in name for name in location.names())
                    else:
                        found = location.exists()
                on_progress()
            finally:
                disconnect(location)
        return found


class StoreSettings:
    """Remembers how a node has reached its store. Create it when the node starts."""

    def __init__(self) -> None:
        self._at_start = current_settings()
        self._uploaded_with = ""

    def note_upload(self, settings: str) -> None:
        """Record an upload through a connection that was opened with `settings`, or by the start if they are empty."""
        self._uploaded_with = settings or self._at_start

    def needs_choice(self) -> bool:
        """Return whether the program is exiting, and its child must first find out which settings reach the backup."""
        settings = self.for_child()
        return settings is not None and settings.current != settings.earlier

    def for_child(self) -> ExitSettings | None:
        """Return what a child needs if the program is exiting."""
        if threading.main_thread().is_alive():
            return None
        return ExitSettings(current_settings(), self._uploaded_with or self._at_start, bool(self._uploaded_with))


def current_settings() -> str:
    """Return the environment and the options that the program has given fsspec in memory, as JSON."""
    options = {protocol: _as_json(values) for protocol, values in _loaded("fsspec.config", "conf").items()}
    return json.dumps([dict(os.environ), {str(protocol): text for protocol, text in options.items() if text}])


def _apply(settings: str) -> None:
    from fsspec import config

    environment, options = json.loads(settings)
    for name in os.environ.keys() - environment.keys():  # a variable without a name can be neither removed nor set
        del os.environ[name]
    os.environ.update(environment.items() - os.environ.items())
    config.conf.clear()
    config.set_conf_files(config.conf_dir, config.conf)
    config.set_conf_env(config.conf)
    config.conf.update({protocol: json.loads(text) for protocol, text in options.items()})


def _loaded(module: str, table: str) -> dict[str, Any]:
    return dict(getattr(sys.modules.get(module), table, {}))


def _as_json(options: object) -> str | None:
    try:
        return json.dumps(options, default=os.fspath) if isinstance(options, dict) else None
    except TypeError, ValueError:
        return None
