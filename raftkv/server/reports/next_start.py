"""Rehearses a running node's next start, so that an operator learns of a problem before the restart.

A thread reads the settings and the files that they name again when one changes, and compares them with the machine then
and once a minute. If the credentials have changed, it tries them on the connected peers. It also looks for files that
are missing from the data directory. The only thing that it applies is a new cluster secret, which the node then accepts
besides the one that it started with.
"""

import asyncio
import dataclasses
import errno
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftkv.codec.handshake import OBSERVER
from raftkv.errors import ProtocolError, RaftkvError, StorageError
from raftkv.raft.types import NodeId
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.startup.join import INQUIRY_SECONDS, inquire
from raftkv.server.startup.needed_files import MissingFiles
from raftkv.server.startup.preflight import check_directory, listener_problems
from raftkv.storage.damaged import STATE_PATH
from raftkv.storage.identity import IDENTITY_PATHS
from raftkv.storage.missing_files import described
from raftkv.storage.wal.replay import LOG_DIRECTORY
from raftkv.support.events import EventLogger
from raftkv.support.polling import polling_thread

POLL_SECONDS: Final = 1.0
_ROUTINE_POLLS: Final = 60
_RETRY_POLLS: Final = 3
"""A problem is checked more often, because it may be corrected on another machine."""


class NextStart:
    """Finds what would keep a node from starting again, or from rejoining its peers.

    Args:
        settings: those that the node runs with.
        peers: returns the addresses of the connected peers. Called in another thread.
        events: the node's logger.
        find_missing: returns what the data directory lacks. Called in another thread.
    """

    def __init__(
        self,
        settings: NodeSettings,
        peers: Callable[[], Mapping[NodeId, Address]],
        events: EventLogger,
        find_missing: Callable[[], MissingFiles] = MissingFiles,
    ) -> None:
        self._settings = settings
        self._peers = peers
        self._events = events
        self._credentials = _credentials(settings)
        self._find_missing = find_missing
        self._has_settings_files = settings.source is not None or settings.tls is not None
        self._upcoming: NodeSettings | None = None
        self._settings_problems: list[str] = []
        self._seen: object = None
        self._seen_state: object = None
        self._seen_directories: object = None
        self._stores: list[Path] = []
        self.missing = MissingFiles()
        self._polls = 0
        self.problems: list[str] = []
        """The result of the last check."""

    @property
    def settings(self) -> NodeSettings:
        """The settings of the next start, as far as they are known."""
        return self._upcoming or self._settings

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Poll in a thread, so that a slow file system cannot stall the node. A node without files needs none."""
        if not self._has_settings_files and self._settings.data_dir is None:
            yield
            return
        with polling_thread(self.poll, POLL_SECONDS, "raftkv-next-start"):
            yield

    def poll(self) -> None:
        """Check again what has changed, or is due."""
        self._polls += 1
        if self._has_settings_files:
            self._poll_settings()
        problems = [*self._settings_problems]
        if (directory := self._settings.data_dir) is not None:
            self._poll_data_files(directory)
            if self.missing.prevent_start:
                problems.insert(0, f"{described(self.missing.paths)} from {directory}")
        if problems and problems != self.problems:
            self._events.warning("next_start_would_fail", reason="; ".join(problems))
        self.problems = problems

    def _poll_data_files(self, directory: Path) -> None:
        """Look for missing files if a directory has changed. Otherwise no file was removed from it."""
        with suppress(StorageError, OSError):  # the node itself reports a failed disk
            if (state_version := _version(directory / STATE_PATH)) != self._seen_state:
                self._stores = sorted((directory / STATE_PATH).glob("gen-*"))
                self._seen_state = state_version
            versions = [state_version, *map(_version, (directory, directory / LOG_DIRECTORY, *self._stores))]
            if versions != self._seen_directories or self._polls % _ROUTINE_POLLS == 0:
                self.missing = self._find_missing()
                self._seen_directories = versions

    def _poll_settings(self) -> None:
        source, tls = self._settings.source, self._settings.tls
        files = [*(source.files if source else ()), *((tls.cert, tls.key, tls.ca) if tls else ())]
        versions = [_version(path) for path in files]
        if versions != self._seen:
            self._seen, self._upcoming = versions, None
        elif self._polls % (_RETRY_POLLS if self._settings_problems else _ROUTINE_POLLS):
            return
        try:
            if self._upcoming is None or _has_expired(self._upcoming):
                self._upcoming = self._read_settings()
            self._settings_problems = self._rehearse(self._upcoming)
        except (RaftkvError, OSError) as error:
            self._settings_problems = str(error).splitlines()

    def _read_settings(self) -> NodeSettings:
        if self._settings.source is None:
            return dataclasses.replace(self._settings, called=str)  # loads the TLS files again
        upcoming = self._settings.source.read()
        self._accept(upcoming.secret)
        return upcoming

    def _rehearse(self, upcoming: NodeSettings) -> list[str]:
        running = self._settings
        problems = []
        if (directory := upcoming.data_dir) is not None:
            check_directory(upcoming, directory)
            if not any((directory / name).exists() for name in IDENTITY_PATHS):
                problems.append(f"the data directory {directory} does not hold the data of {running.name}")
        if moved := _listeners(upcoming) - _listeners(running):
            own_ports = {address.port for address in _listeners(running)}
            for address in sorted(moved, key=str):
                found = listener_problems(upcoming, only=address)
                problems += [text for code, text in found if code != errno.EADDRINUSE or address.port not in own_ports]
        if _credentials(upcoming) != self._credentials:
            problems += asyncio.run(_refusals(upcoming, self._peers()))
        return problems

    def _accept(self, secret: bytes | None) -> None:
        reloaded = [] if secret is None or secret == self._settings.secret else [secret]
        if reloaded != self._settings.reloaded_secrets:
            self._settings.reloaded_secrets[:] = reloaded
            self._events.info("secret_reloaded")


async def _refusals(settings: NodeSettings, peers: Mapping[NodeId, Address]) -> list[str]:
    """Return a problem for each of `peers` that runs, and with which the credentials in `settings` do not work."""
    problems = []
    for name, address in sorted(peers.items()):
        try:
            async with asyncio.timeout(INQUIRY_SECONDS):
                await inquire(settings, address, name=OBSERVER)
        except TimeoutError, ConnectionRefusedError:
            continue
        except (OSError, ProtocolError) as error:
            problems.append(f"the new secret or TLS files do not work with {name}: {error}")
    return problems


def _has_expired(settings: NodeSettings) -> bool:
    """Return whether a certificate of `settings` has expired, which changes no file."""
    if (tls := settings.tls) is None:
        return False
    return min(tls.expires_at, tls.ca_expires_at or tls.expires_at) < time.time()


def _credentials(settings: NodeSettings) -> object:
    return settings.secret, settings.second_secret, settings.tls and settings.tls.loaded_versions


def _listeners(settings: NodeSettings) -> set[Address]:
    return {one for one in (settings.client, settings.peer, settings.admin, settings.sentinel) if one is not None}


def _version(path: Path) -> object:
    """Return a value that changes with the file's content, owner or mode."""
    try:
        status = path.stat()
    except OSError as error:
        return error.errno
    return status.st_ino, status.st_size, status.st_ctime_ns
