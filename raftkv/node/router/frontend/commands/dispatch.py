"""Executes *local commands*: those about a connection or this node, which need neither the log nor the state machine.

This module holds the table of handlers and the short commands. CLIENT, CONFIG, CLUSTER and others have their own
modules. Replies and errors match Redis 7.0 byte for byte. A command is executed once all earlier requests of its
connection have been answered.
"""

import re
from collections.abc import Sequence
from functools import cached_property

from raftkv.errors import NotLeader
from raftkv.kv.arguments import database
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.table import SPECS, wrong_arity
from raftkv.kv.replies import OK, Reply, Simple, Verbatim, fail
from raftkv.node.router.backup.held_replies import HoldingConnection
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.consistency import LINEARIZABLE, LOCAL, Ack, freshness_of, safety_of
from raftkv.node.router.feature import help_lines
from raftkv.node.router.frontend.commands.backup import backup_handlers
from raftkv.node.router.frontend.commands.client import ClientCommands, set_name
from raftkv.node.router.frontend.commands.cluster import ClusterView
from raftkv.node.router.frontend.commands.command import CATALOGUE
from raftkv.node.router.frontend.commands.config import Configuration
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.commands.emulation import NO_CLUSTER, hides_cluster, redis_version
from raftkv.node.router.frontend.commands.info import (
    Since,
    appears_as_master,
    info_text,
    role_reply,
    server_mode,
)
from raftkv.node.router.frontend.commands.rates import Rates
from raftkv.node.router.frontend.commands.refusals import refusals
from raftkv.node.router.frontend.commands.server import diagnostics
from raftkv.node.router.frontend.commands.shard import shard_handlers
from raftkv.node.router.frontend.commands.slowlog import SlowLogCommands
from raftkv.node.router.frontend.delayed_replies import change_arguments, wait_arguments
from raftkv.node.router.interfaces import NodeFacts
from raftkv.node.router.shards.map_readers import MAP_COMMANDS, MapReaders
from raftkv.node.router.shards.requests import NATIVE
from raftkv.raft.types import Index
from raftkv.support.slots import HOME

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")


class LocalCommands:
    """The handlers of all local commands, except the transaction commands and those that subscribe or publish."""

    def __init__(self, context: CommandContext) -> None:
        self._replica = context.replica
        self._facts = context.facts
        self._counts = context.counts
        self._operations = context.operations
        self._delayed = context.delayed
        self._pubsub = context.pubsub
        self._statistics = context.statistics
        self._monitors = context.monitors
        self._tracking = context.tracking
        self._access = context.users.access
        self._sentinel = context.sentinel
        self._since = Since()
        self._map_readers = MapReaders()
        self.rates = Rates(context.facts, context.statistics)
        self._reported_index: Index = 0
        self._commands: dict[str, Handler] = {
            **context.users.handlers,
            **ClientCommands(context).handlers,
            **Configuration(context, self._reset_counters).handlers,
            **SlowLogCommands(context.statistics.slow_log, context.facts).handlers,
            **ClusterView(context.replica, context.facts, context.shards, context.sentinel.last_leader).handlers,
            **backup_handlers(context.operations, context.shards),
            **context.backup_waits.handlers,
            **shard_handlers(context, self._map_readers),
            **CATALOGUE,
            **context.scripts.handlers,
            **context.pubsub.handlers,
            **context.sentinel.handlers,
            **context.monitors.handlers,
            **diagnostics(context.facts),
            "asking": lambda connection, args: OK,
            "echo": lambda connection, args: args[0],
            "hello": self._hello,
            "info": self._info,
            "ping": self._ping,
            "quit": self._quit,
            "raftkv.ack": self._ack,
            "raftkv.change": self._change,
            "raftkv.index": self._index,
            "raftkv.read": self._read,
            "raftkv.status": self._status,
            "raftkv.transfer": self._transfer,
            "readonly": self._readonly,
            "readwrite": self._readwrite,
            "reset": self._reset,
            "role": self._role,
            "select": self._select,
            "wait": self._wait,
        }

    @property
    def names(self) -> frozenset[str]:
        """The names of the commands, without subcommands."""
        return frozenset(name.partition("|")[0] for name in self._commands)

    @property
    def full_names(self) -> frozenset[str]:
        """The names of the commands and of their subcommands other than HELP."""
        return frozenset(self._commands)

    def execute(self, connection: Connection, command: ConnectionCommand) -> Reply:
        """Execute `command` for `connection`.

        Raises:
            CommandError: the reply is an error.
        """
        spec = SPECS[command.name]
        args = command.args
        if command.name in NATIVE:
            connection.is_native = True
            connection.is_own_client |= command.name == "raftkv.shards"
        if command.name in MAP_COMMANDS:
            self._map_readers.record(connection)
        if not (spec.subcommands and args):
            return self._commands[command.name](connection, args)
        connection.command = b"%b|%b" % (command.name.encode(), args[0])
        name = connection.command.lower().decode()  # parsing has checked the name
        is_hidden = command.name == "cluster" and hides_cluster(self._replica, self._first_facts)
        if is_hidden and not (connection.is_native and args[0].lower() == b"slots"):
            fail(NO_CLUSTER)
        if name in MAP_COMMANDS:
            self._map_readers.record(connection)
        if name.endswith("|help"):
            return help_lines(spec)
        return self._commands[name](connection, args[1:])

    def _ping(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) > 1:
            wrong_arity("ping")
        if connection.subscribed and connection.protocol == 2:
            return [b"pong", args[0] if args else b""]
        return args[0] if args else Simple("PONG")

    def _quit(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        connection.closing = True
        return OK

    def _reset(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        connection.reset()
        self._access.log_out(connection)
        self._pubsub.forget(connection)
        self._monitors.forget(connection)
        self._tracking.stop(connection)
        return Simple("RESET")

    def _readonly(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        connection.freshness = LOCAL
        return OK

    def _readwrite(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        connection.freshness = LINEARIZABLE
        return OK

    def _read(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if not args:
            return str(connection.freshness).encode()
        connection.freshness = freshness_of(args)
        return OK

    def _ack(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if not args:
            return str(connection.safety).encode()
        safety = safety_of(args)
        if safety.ack is Ack.LEADER and isinstance(connection, HoldingConnection):
            fail("this node has take_over, so it acknowledges a write only once the backup has it")
        connection.safety = safety
        return OK

    def _select(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        connection.database = database(args[0])
        return OK

    def _wait(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Return the reply to WAIT, once `DelayedReplies` has released it or inside a transaction."""
        wait_arguments(args)
        if connection.lost_term:
            if connection.logged_term == connection.lost_term:
                connection.logged_index = 0
            connection.lost_term = 0
            fail("the leader changed, so writes under RAFTKV.ACK leader may be lost", "UNCERTAIN")
        if connection.last_write_uncertain:
            connection.uncertain_at = -1
            fail("the outcome of the last write is unknown, and so is its replication", "UNCERTAIN")
        return self._delayed.nodes_with(connection.newest_write)

    def _index(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Execute RAFTKV.INDEX. It never decreases, even if a diverged state is replaced by an older one."""
        machine = self._replica.machine
        connection.forget_lost(machine.applied_index, machine.applied_term)
        self._reported_index = max(self._reported_index, machine.applied_index)
        return max(connection.newest_write, self._reported_index)

    def _info(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        text = info_text(
            args,
            self._replica,
            self._facts(),
            self._counts(),
            self._since,
            self._statistics,
            self._delayed.keys.fields,
            self.rates,
            self._sentinel.lost_ms,
            self._sentinel.info if connection.at_sentinel else None,
        )
        return Verbatim(text.encode())

    def _reset_counters(self) -> None:
        self._since = Since.now(self._facts(), self._counts())
        self._statistics.reset()

    def _role(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if connection.at_sentinel:
            return [b"sentinel", [self._first_facts.cluster_name.encode()]]
        return role_reply(self._replica, self._facts())

    def _transfer(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) > 1:
            wrong_arity("raftkv.transfer")
        with refusals():
            self._operations.transfer(args[0].decode("utf-8", "replace") if args else None)
        return OK

    def _change(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """RAFTKV.CHANGE index verb member [verb member …]"""
        if len(args) % 2 != 1:
            wrong_arity("raftkv.change")
        if connection.id in self._delayed.relayed:
            return self._delayed.relayed.pop(connection.id)
        change = change_arguments(args)
        with refusals():
            return self._operations.change(change.at, list(change.steps))

    def _status(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """RAFTKV.STATUS [LEADER]"""
        if [arg.upper() for arg in args] not in ([], [b"LEADER"]):
            fail("syntax error")
        if args and connection.id in self._delayed.relayed:
            return self._delayed.relayed.pop(connection.id)
        if args and self._replica.leader != self._replica.node:
            fail(str(NotLeader(self._replica.leader)), code="CLUSTERDOWN")
        return self._operations.status()

    # HELLO [protocol [AUTH name password] [SETNAME name]]

    def _hello(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        protocol = connection.protocol
        if args:
            if not _INTEGER.fullmatch(args[0]) or not -(2**63) <= int(args[0]) < 2**63:
                fail("Protocol version is not an integer or out of range")
            protocol = int(args[0])
            if protocol not in (2, 3):
                fail("unsupported protocol version", code="NOPROTO")
            self._hello_options(connection, args)
        if connection.user is None:
            self._access.refuse_if_lagging()
            fail(
                "HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> "
                "option can be used to authenticate the client and select the RESP protocol version at the same time",
                code="NOAUTH",
            )
        connection.protocol = protocol
        reply: dict[Reply, Reply] = {
            b"server": b"redis",
            b"version": redis_version(emulates_redis=self._first_facts.emulates_redis).encode(),
            b"proto": protocol,
            b"id": connection.id,
            b"mode": server_mode(self._replica).encode(),
            b"role": b"master" if appears_as_master(self._replica, self._first_facts) else b"replica",
            b"modules": [],
            b"cluster": self._first_facts.first_cluster_id.encode(),  # not in Redis; reveals a node of another cluster
        }
        if connection.at_sentinel:
            reply[b"mode"] = b"sentinel"
            del reply[b"role"]
        if self._first_facts.data_dir:  # ephemeral nodes create their cluster again whenever they all restart
            reply |= {b"founding": self._replica.machine.unique_id.hex().encode(), b"epoch": self._first_facts.epoch}
        else:
            reply[b"ephemeral"] = self._replica.machine.unique_id.hex().encode()
        if (shards := self._replica.machine.shards) is not None:
            reply |= {b"group": shards.group.encode(), b"family": shards.family.hex().encode()}
        else:
            reply[b"group"] = HOME.encode()  # raftkv's clients send RAFTKV.SHARDS only to a node that names its group
            if not self._first_facts.can_be_sharded:
                reply[b"embedded"] = 1
        if isinstance(connection, HoldingConnection):
            reply[b"take_over"] = 1
        reply[b"machine_version"] = self._replica.machine.machine_version  # for users who may not run INFO
        return reply

    @cached_property
    def _first_facts(self) -> NodeFacts:
        """The facts, for those that never change. Gathering them is slower than the rest of HELLO."""
        return self._facts()

    def _hello_options(self, connection: Connection, args: Sequence[bytes]) -> None:
        position = 1
        while position < len(args):
            option = args[position].upper()
            left = len(args) - position - 1
            if option == b"AUTH" and left >= 2:
                self._access.log_in(connection, args[position + 1], args[position + 2])
                position += 3
            elif option == b"SETNAME" and left >= 1:
                set_name(connection, args[position + 1])
                position += 2
            else:
                shown = args[position][:128].partition(b"\0")[0].decode("utf-8", "surrogateescape")
                fail(f"Syntax error in HELLO option '{shown}'")
