"""The hash ``name:programs``, which lists the command versions that the programs of a machine support.

- Each process has a field ``node/host/pid/source`` while it follows the machine. The field expires unless it is renewed.
  If a process opens a machine twice through one source, the later class counts.
- Each embedded node has a field under its name, with the class that it opened last. That field stays, and stands for
  the node's program while none of its processes runs.
"""

import os
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from raftkv.client import Client
from raftkv.client.source import Resolver
from raftkv.errors import Corrupt, RaftkvError, ReplyError
from raftkv.objects.machine.journal import mark_as_upkeep

Versions = dict[str, list[int]]

_RENEW_SECONDS: Final = 10.0
_LIFETIME_MS: Final = 30_000
_HAS_PROCESSES: Final = ""
"""Marks the field of a node whose processes have their own fields. No command has this name."""
_versions: Final = msgspec.json.Decoder(Versions)

_registered: Final[dict[tuple[str, str], list[Registration]]] = {}
"""The registrations of this process by key and field, oldest first."""


def has_processes(client: Client[bytes], name: str) -> bool:
    """Return whether a process is registered as following the machine `name`."""
    return any(b"/" in field for field in client.hkeys(f"{name}:programs"))


class Registration:
    """Lists the `versions` of this process's class for the machine `name`, from `start` until `close`."""

    def __init__(self, where: Resolver, name: str, versions: Versions) -> None:
        self._where, self._key, self._versions = where, f"{name}:programs", versions
        self._name = name
        self._node = "" if where.node is None else where.node.name
        self._host, self._process = socket.gethostname(), os.getpid()
        self._field = f"{self._node}/{self._host}/{self._process}/{id(where.source):x}"
        self._peers = _registered.setdefault((self._key, self._field), [])
        self._closed = threading.Event()
        self._published = False
        self.is_read_only = False
        """Whether `start` has found that the node is read-only."""

    def _client(self, timeout_s: float) -> Any:
        return self._where.client().in_bytes().writing("quorum").reading("linearizable").within(timeout_s)

    def start(self, timeout_s: float, is_following: Callable[[], bool]) -> None:
        """Register, and stay registered while `is_following`. A client that may only read follows unregistered."""
        self._peers.append(self)
        try:
            self._publish(timeout_s)
        except RaftkvError as error:
            self.is_read_only = isinstance(error, ReplyError) and error.code == "READONLY"
            if self.is_read_only:
                return
            if self._node:
                raise
        threading.Thread(target=self._keep_renewing, args=(is_following,), name=self._key, daemon=True).start()

    def _keep_renewing(self, is_following: Callable[[], bool]) -> None:
        while is_following() and not self._closed.wait(_RENEW_SECONDS):
            with suppress(RaftkvError):  # the next attempt follows
                self._publish(_RENEW_SECONDS)
        self.close(_RENEW_SECONDS)

    def _publish(self, timeout_s: float) -> None:
        with self._client(timeout_s).transaction() as transaction:
            mark_as_upkeep(transaction, self._name)
            if latest := self._peers[-1:]:
                transaction.hset(self._key, self._field, msgspec.json.encode(latest[0]._versions))
                transaction.hpexpire(self._key, _LIFETIME_MS, self._field)
            else:
                transaction.hdel(self._key, self._field)
        self._published = True

    def opened(self, timeout_s: float) -> None:
        """Make the class that of the node's program. A class that was refused must not become that."""
        if self._node:
            listed = msgspec.json.encode(self._versions | {_HAS_PROCESSES: []})
            with self._client(timeout_s).transaction() as transaction:
                mark_as_upkeep(transaction, self._name)
                transaction.hset(self._key, self._node, listed)

    def close(self, timeout_s: float) -> None:
        """Withdraw. If the cluster cannot be reached, the field expires. A no-op in a forked child."""
        if self._process != os.getpid():
            return
        self._closed.set()
        with suppress(ValueError, RaftkvError):
            self._peers.remove(self)  # raises the second time
            if self._published:
                self._publish(timeout_s)

    def common(self, timeout_s: float) -> dict[str, int]:
        """Return the newest version of each command that all programs support.

        Raises:
            Corrupt: Another program wrote to the hash.
        """
        stored = self._client(timeout_s).hgetall(self._key)
        try:
            listed = {field.decode(): _versions.decode(value) for field, value in stored.items()}
        except ValueError as error:
            raise Corrupt(
                f"the key {self._key} is not a list of command versions ({error}); another program wrote it"
            ) from error
        listed = {field: versions for field, versions in listed.items() if not self._has_exited(field)}
        running = {self._node, *(field.partition("/")[0] for field in listed if "/" in field)}
        others = [known for field, known in listed.items() if not (field in running and _HAS_PROCESSES in known)]
        return common_versions([self._versions, *others])

    def _has_exited(self, field: str) -> bool:
        """Return whether `field` belongs to a process that is known to be gone, although the field has not expired."""
        parts = field.split("/")
        if len(parts) != 4 or not parts[2].isdecimal() or field == self._field:
            return False
        node, host, process, _ = parts
        if node and node == self._node and not getattr(self._where.node, "_shared", True):
            return True
        if host != self._host or sys.platform == "win32":
            return False
        if int(process) == self._process:  # in a container, a restarted process has the same pid
            return not _registered.get((self._key, field))
        try:
            os.kill(int(process), 0)
        except (OSError, OverflowError) as error:
            return not isinstance(error, PermissionError)
        return False


def common_versions(programs: Sequence[Versions]) -> dict[str, int]:
    """Return the newest version of each command that all `programs` support, omitting commands without one."""
    common = {
        name: set[int].intersection(*(set(program.get(name, ())) for program in programs)) for name in programs[0]
    }
    return {name: max(versions) for name, versions in common.items() if versions}
