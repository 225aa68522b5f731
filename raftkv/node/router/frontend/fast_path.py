"""The fast path, for the common client that sends one request and waits for its reply.

Such a request needs none of the bookkeeping that keeps a pipeline in order. All that arrived in one loop iteration are
dispatched together, and each is recorded only as a `FastRequest` on its connection. If anything else happens on the
connection before the reply is delivered, `Connection.leave_fast_path` moves the request to the general path.

Invariant: neither a client nor INFO can tell which path a request took.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftkv.kv.acl.users import DEFAULT
from raftkv.kv.command import Command, Kind, Spec
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.strings import Set
from raftkv.kv.commands.table import fits, needed_version, parse_as, parse_in
from raftkv.kv.replies import Reply
from raftkv.kv.scripts.requests import for_user
from raftkv.kv.versions import MACHINE_VERSION, v4_names
from raftkv.node.router.connection import Connection, FastRequest
from raftkv.node.router.frontend.pipeline_batching import SIMPLE_COMMANDS
from raftkv.node.router.interfaces import ReplicaInterface, RouterSettings, SingleRequest
from raftkv.node.router.overload.control import OverloadControl
from raftkv.node.router.overload.limits import ARGUMENT_BYTES, COMMAND_COST
from raftkv.node.router.overload.reply_window import returns_values
from raftkv.node.router.replicated.read_run import ReadRun
from raftkv.node.router.replicated.reads import ReadScheduler
from raftkv.node.router.replicated.session import WriteSession
from raftkv.node.router.shards.feature import Sharding
from raftkv.node.router.stats import CommandStatistics
from raftkv.node.router.write_run import WriteRun

_WRITE: Final = Kind.WRITE


class FastPath:
    """Dispatches single requests and delivers their replies.

    Args:
        replica: this node's replica.
        settings: the limits.
        connections: all connections, by id.
        overload: holds the memory budget.
        writes: takes the writes.
        reads: takes the reads.
        statistics: counts the replies.
        sharding: checks the slots.
        draw: returns a random number, for commands that need one.
        send_replies: passes replies to the server; the last argument says whether to close the connection.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        connections: Mapping[int, Connection],
        overload: OverloadControl,
        writes: WriteSession,
        reads: ReadScheduler,
        statistics: CommandStatistics,
        sharding: Sharding,
        draw: Callable[[], int],
        send_replies: Callable[[Connection, list[Reply], bool], None],
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._connections = connections
        # A request of up to this much memory needs no check of entry size or name length, and no admission control.
        self._max_bytes = min(
            settings.max_entry_bytes, v4_names.MAX_NAME_BYTES, settings.large_write_cost - COMMAND_COST
        )
        self._overload = overload
        self._writes = writes
        self._reads = reads
        self._statistics = statistics
        self._sharding = sharding
        self._draw = draw
        self._send_replies = send_replies
        self.answered: list[Connection] = []
        """The connections whose fast request has a reply to deliver."""

    def dispatch(self, requests: Sequence[SingleRequest], now_ms: int) -> Sequence[SingleRequest]:
        """Dispatch the requests that qualify, and return the others, untouched, for the general path."""
        if not self._replica.ready_to_serve:
            return requests
        others: list[SingleRequest] = []
        commands: list[Command] = []
        sizes: list[int] = []
        runs: list[WriteRun] = []
        connections, counters_for = self._connections, self._statistics.counters_for
        add_reads, latest_reads = self._reads.add, self._reads.latest
        overload, settings, version = self._overload, self._settings, self._replica.machine.machine_version
        deadline_ms = now_ms + settings.timeout_ms
        for one in requests:
            connection_id, request = one
            connection = connections.get(connection_id)
            spec = SIMPLE_COMMANDS.get(request[0])
            if (
                connection is None
                or spec is None
                or connection.in_flight
                or not (connection.fast_path_ok or connection.check_fast_path())
            ):
                others.append(one)
                continue
            size = sum(map(len, request))
            memory = size + ARGUMENT_BYTES * len(request)
            # `has_capacity` and `charge` of OverloadControl are inlined here, to save two calls per request.
            no_capacity = overload.commands >= settings.max_commands or overload.bytes + memory > settings.max_bytes
            if (
                no_capacity
                or memory > self._max_bytes
                or (command := self._parse(spec, request, version, connection.database)) is None
                or (self._sharding.active and not self._sharding.passes(connection, request))
            ):
                others.append(one)
                continue
            overload.commands += 1
            overload.bytes += memory
            connection.in_flight = 1
            connection.in_flight_bytes = memory
            connection.command = request[0]
            is_write = spec.kind is _WRITE
            connection.fast_request = FastRequest(counters_for(request), now_ms, is_write, request)
            if is_write:
                run = WriteRun(connection, connection.next_ticket, 1, deadline_ms, connection.id)
                if type(command) is not Set:
                    if (
                        spec.random and (user := connection.user) is not None and user != DEFAULT
                    ):  # it may hold a script
                        command = for_user(command, user)
                    run.sheddable, run.returns_values = type(command) is Once, returns_values(request)
                commands.append(command)
                sizes.append(size)
                runs.append(run)
            else:
                reads = ReadRun(connection, connection.next_ticket, [command], deadline_ms, connection.freshness)
                latest_reads[connection] = reads
                add_reads(reads, now_ms)
        if runs:
            self._writes.add_runs(runs, commands, sizes, sum(sizes), deadline_ms)
        return others

    def _parse(self, spec: Spec, request: Sequence[bytes], version: int, database: int) -> Command | None:
        """Return the command, or None if it is invalid, slow, blocking or too new for machine version `version`."""
        if spec.arity != len(request) and not fits(spec.arity, len(request)):
            return None
        try:
            if database:
                command = parse_in(database, spec, request, self._draw)
            else:
                command = parse_as(spec, request, self._draw) if spec.random else spec.parse(request)
            if version < MACHINE_VERSION and needed_version(command) > version:
                return None
        except Exception:  # the general path parses the request again and reports the error
            return None
        return None if command.slow or (type(command) is Once and command.waits) else command

    def deliver(self, now_ms: int) -> None:
        """Deliver the replies that are ready."""
        count = memory = 0
        log = self._statistics.slow_log
        for connection in self.answered:
            request, connection.fast_request = connection.fast_request, None
            if request is None:  # it has moved to the general path
                continue
            count += 1
            memory += connection.in_flight_bytes
            connection.in_flight = connection.in_flight_bytes = 0
            waited_ms = now_ms - request.arrived_ms
            self._statistics.answered_one(request.counters, request.reply, waited_ms)
            if waited_ms >= log.threshold_ms:
                log.recorded += 1
                log.entries.append((request.arguments, now_ms, waited_ms, connection.address, connection.name))
            self._send_replies(connection, [request.reply], False)
        self._overload.release(count, memory)
        self.answered.clear()
