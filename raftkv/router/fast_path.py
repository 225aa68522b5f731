"""Requests of clients who wait for nothing else, as most clients do: they ask, read the reply, and ask again.

Such a request has no place in an order, and needs nothing that keeps one: those that have come in an iteration of the loop are taken up
together, and each reply leaves as it was made. All that is kept of a request is a `FastRequest` at its connection. When anything else is to happen
there before the reply has left, the request gets its place (`Connection.leave_fast_path`), and the reply goes the long way.

What always holds: a client cannot tell which way his request has gone, and neither can INFO.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftkv.kv.command import MAX_KEY_BYTES, Command, Kind, Spec
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.table import fits, needed_version, parse_as
from raftkv.kv.replies import Reply
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.router.commands.stats import CommandStatistics
from raftkv.router.connection import Connection, FastRequest
from raftkv.router.interfaces import ARGUMENT_BYTES, ReplicaInterface, RouterSettings, SingleRequest
from raftkv.router.issuer import OverloadControl
from raftkv.router.overload.admission_queue import COMMAND_COST
from raftkv.router.pipeline_batching import SIMPLE_COMMANDS
from raftkv.router.reads import ReadRun, ReadScheduler
from raftkv.router.writes.session import WriteRun, WriteSession

_WRITE: Final = Kind.WRITE


class FastPath:
    """The short way.

    Args:
        replica: tells whether it may serve.
        settings: the bounds.
        connections: the clients.
        room: what is held already.
        writes: the session of this node's writes.
        reads: the reads that wait.
        statistics: counts what is answered.
        draw: draws a random number, for commands that need one.
        hand_over: takes the replies to a connection; the last argument says whether it ends.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        connections: Mapping[int, Connection],
        room: OverloadControl,
        writes: WriteSession,
        reads: ReadScheduler,
        statistics: CommandStatistics,
        draw: Callable[[], int],
        hand_over: Callable[[Connection, list[Reply], bool], None],
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._connections = connections
        self._max_bytes = min(
            settings.max_entry_bytes, settings.large_write_cost - COMMAND_COST, MAX_KEY_BYTES
        )  # see `parse_as`
        self._room = room
        self._writes = writes
        self._reads = reads
        self._statistics = statistics
        self._draw = draw
        self._hand_over = hand_over
        self.answered: list[Connection] = []
        """Whose request has a reply that has not left."""

    def take(self, asked: Sequence[SingleRequest], now_ms: int) -> Sequence[SingleRequest]:
        """Take up what clients have `asked` for, each for one thing, where nothing else is under way for the client, and nothing about it
        is unusual. The others are returned: they have to go the long way, of which nothing has been done then."""
        if not self._replica.ready_to_serve:
            return asked
        others: list[SingleRequest] = []
        commands: list[Command] = []
        sizes: list[int] = []
        runs: list[WriteRun] = []
        connections, tally_of, add_reads = self._connections, self._statistics.tally_of, self._reads.add
        deadline_ms = now_ms + self._settings.timeout_ms
        room, most, version = self._room, self._settings, self._replica.machine.machine_version
        for one in asked:
            connection_id, request = one
            connection = connections.get(connection_id)
            spec = SIMPLE_COMMANDS.get(request[0])
            if (
                connection is None
                or spec is None
                or connection.lone is not None
                or not (connection.plain or connection.look())
            ):
                others.append(one)
                continue
            size = sum(map(len, request))
            held = size + ARGUMENT_BYTES * len(request)
            has_concurrent_writers = (
                room.commands >= most.max_commands or room.bytes + held > most.max_bytes
            )  # the long way may make room
            if (
                has_concurrent_writers
                or size > self._max_bytes
                or (command := self._parse(spec, request, version)) is None
            ):
                others.append(one)
                continue
            room.commands += 1
            room.bytes += held
            connection.command = request[0]
            writes = spec.kind is _WRITE
            connection.lone = FastRequest(held, tally_of(request), now_ms, writes)
            if writes:
                commands.append(command)
                sizes.append(size)
                runs.append(WriteRun(connection, connection.next_ticket, 1, deadline_ms, connection.id))
            else:
                connection.last_reads = reads = ReadRun(
                    connection, connection.next_ticket, [command], deadline_ms, connection.freshness
                )
                add_reads(reads, now_ms)
        if runs:
            self._writes.add_runs(runs, commands, sizes, sum(sizes), deadline_ms)
        return others

    def _parse(self, spec: Spec, request: Sequence[bytes], version: int) -> Command | None:
        """The command, if it is a usual one that the machine `version` knows. No key of so short a request is too long."""
        if spec.arity != len(request) and not fits(spec.arity, len(request)):
            return None
        try:
            command = parse_as(spec, request, self._draw) if spec.random else spec.parse(request)
            if version < MACHINE_VERSION and needed_version(command) > version:
                return None
        except Exception:  # the general path parses the request again and reports the error
            return None
        return None if command.slow or (type(command) is Once and command.waits) else command

    def deliver(self, now_ms: int) -> None:
        """Let the replies leave that have been made."""
        count = held = 0
        for connection in self.answered:
            lone, connection.lone = connection.lone, None
            if lone is None:  # something else has come, and it has its place
                continue
            count += 1
            held += lone.held
            self._statistics.answered_one(lone.tally, lone.reply, now_ms - lone.came_ms)
            self._hand_over(connection, [lone.reply], False)
        self._room.take(-count, -held)
        self.answered.clear()
