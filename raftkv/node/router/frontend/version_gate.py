"""Keeps a command out of the log until the cluster's machine version knows it.

A command passes once this node has applied an entry of the version that it needs. Versions never decrease along the
log, so whichever leader appends the command, it is applied by rules that know it. Before that, the command is refused
if an operator has to act. It waits if the version is about to be raised, or if this node lags or has no leader, so that
a new cluster serves everything from its first request.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import structs

from raftkv.kv.command import Command, ConnectionCommand
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.table import in_database, needed_version, parse_request, too_new_text
from raftkv.kv.commands.transactions import Revisions
from raftkv.kv.replies import Failure
from raftkv.kv.versions import FIRST_VERSION
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.long_requests import LongRequest

WAIT: Final = Failure("CLUSTERDOWN", "the command waits for the machine version")
"""Not a reply: the request stays at the head of its connection."""


class VersionGate:
    """Checks requests while this node is below the newest machine version.

    Args:
        replica: knows the versions.
        timeout_ms: how long requests may wait.
    """

    def __init__(self, replica: ReplicaInterface, timeout_ms: int) -> None:
        self._replica = replica
        self._timeout_ms = timeout_ms
        self.waiting: dict[Connection, None] = {}
        """The connections whose next request waits here, in the order of their arrival."""
        # One deadline for all requests, so that a pipeline does not wait once for each of them.
        self._deadline_ms = 0
        self._last_asked_ms: int | None = None

    @property
    def version(self) -> int:
        """The version in force on this node."""
        return self._replica.machine.machine_version

    def check(self, connection: Connection, request: Sequence[bytes], now_ms: int) -> Failure | None:
        """Return None if `request` may proceed, `WAIT` if it must be checked again after `wake`, or the refusal.

        A `LongRequest` must have been parsed.
        """
        needed = _needed_version(connection, request)
        if needed <= self.version:
            return None
        versions = self._replica.versions
        if (current := versions.current) is not None and (obstacles := versions.obstacles(needed)) is not None:
            return Failure("ERR", f"{too_new_text(needed, current)}: {obstacles}")
        return self._wait(connection, needed, now_ms)

    def _wait(self, connection: Connection, needed: int, now_ms: int) -> Failure:
        """Have the connection wait for version `needed`. Return `WAIT`, or the error if that has taken too long."""
        if self._last_asked_ms is None or now_ms - self._last_asked_ms > self._timeout_ms:
            self._deadline_ms = now_ms + self._timeout_ms
        self._last_asked_ms = now_ms
        if now_ms >= self._deadline_ms:
            return Failure(
                "CLUSTERDOWN",
                f"this command needs machine version {needed}, which this node did not reach within "
                f"{self._timeout_ms / 1000:g} s; it did not happen",
            )
        self.waiting[connection] = None
        return WAIT

    def wake(self) -> None:
        """Have the waiting requests checked again."""
        for connection in self.waiting:
            connection.mark_dirty()
        self.waiting.clear()


def _needed_version(connection: Connection, request: Sequence[bytes]) -> int:
    """Return the version that a request needs. An invalid one needs none."""
    try:
        if type(request) is LongRequest:
            command, needed = request.parsed, request.needed_version
        else:
            command = parse_request(request, database=connection.next_database)
            needed = needed_version(command)
        if isinstance(command, ConnectionCommand) and command.name == "watch":  # its keys go into the log with EXEC
            command = in_database(Revisions(command.args), connection.database)
            needed = needed_version(command)
    except Exception:  # the caller parses the request again and reports the error
        return FIRST_VERSION
    return needed


def refused_in_session(command: Command, failure: Failure) -> Command | None:
    """Return what to log in place of a RAFTKV.ONCE that `check` refused permanently; None for any other refusal.

    The refusal must use up the command's sequence number, as an error in its arguments does. Otherwise the session's
    next command would find a gap.
    """
    if type(command) is not Once or failure.code != "ERR":
        return None
    return structs.replace(command, command=b"", refusal=failure, waits=False)
