"""CONFIG: reports the Redis parameters that have a meaning here, with their true values.

A node is configured at startup, so CONFIG SET accepts only a parameter's current value. The exceptions are the
parameters of the slow log and of tracking, and those that tune Redis's encodings of small collections. The latter have no effect here
and never change a reply in Redis either, but programs routinely set them, including Redis's own test suite. A node
validates both kinds as Redis does, and remembers them until it stops. `notify-keyspace-events` is changed through the log (`kv.commands.notifications`).
"""

import re
from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.algorithms.cursor import check_pattern
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.arguments import INT64_MAX, SYNTAX_ERROR, parse_integer, printable
from raftkv.kv.commands import notifications
from raftkv.kv.notifications.flags import shown
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.rows.databases import DATABASES
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.commands.emulation import hides_cluster
from raftkv.node.router.scripts.feature import BUSY_AFTER_MS
from raftkv.node.router.slow_log import DEFAULT_LENGTH, DEFAULT_THRESHOLD_US
from raftkv.node.router.tracking.tables import DEFAULT_MAX_KEYS

_FIXED: Final = {
    "activedefrag": "no",
    "appendfsync": "always",
    "appendonly": "yes",
    "daemonize": "no",
    "databases": str(DATABASES),
    "io-threads": "1",
    "latency-monitor-threshold": "0",
    "logfile": "",
    "masterauth": "",
    "maxmemory": "0",
    "maxmemory-clients": "0",
    "maxmemory-policy": "noeviction",
    "no-appendfsync-on-rewrite": "no",
    "replica-read-only": "no",
    "replicaof": "",
    "requirepass": "",
    "save": "",
    "slave-read-only": "no",
    "slaveof": "",
    "timeout": "0",
}
"""The same on every node: writes are synced before they are acknowledged, and nothing is evicted."""

_LOG_LEVELS: Final = {"debug": "debug", "info": "notice", "warning": "warning", "error": "warning"}


_MEMORY: Final = re.compile(rb"([0-9]{1,127})(b|k|kb|m|mb|g|gb)?", re.IGNORECASE)
_UNITS: Final = {
    b"": 1,
    b"b": 1,
    b"k": 1000,
    b"kb": 1 << 10,
    b"m": 1000**2,
    b"mb": 1 << 20,
    b"g": 1000**3,
    b"gb": 1 << 30,
}


class _Parameter(Struct, frozen=True):
    default: int
    low: int
    high: int
    memory: bool = False

    def problem(self, value: int | None) -> str | None:
        """Return why `value` is invalid, or None."""
        if value is None:
            return "argument must be a memory value" if self.memory else "argument couldn't be parsed into an integer"
        if not self.low <= value <= self.high:
            return f"argument must be between {self.low} and {self.high} inclusive"
        return None


_ENTRIES: Final = (0, INT64_MAX)
_PARAMETERS: Final = {
    "busy-reply-threshold": _Parameter(BUSY_AFTER_MS, *_ENTRIES),
    "hash-max-listpack-entries": _Parameter(512, *_ENTRIES),
    "hash-max-listpack-value": _Parameter(64, *_ENTRIES, memory=True),
    "hll-sparse-max-bytes": _Parameter(3000, *_ENTRIES, memory=True),
    "list-compress-depth": _Parameter(0, 0, 2**31 - 1),
    "list-max-listpack-size": _Parameter(-2, -(2**31), 2**31 - 1),
    "set-max-intset-entries": _Parameter(512, *_ENTRIES),
    "slowlog-log-slower-than": _Parameter(DEFAULT_THRESHOLD_US, -1, INT64_MAX),
    "slowlog-max-len": _Parameter(DEFAULT_LENGTH, *_ENTRIES),
    "stream-node-max-bytes": _Parameter(4096, *_ENTRIES, memory=True),
    "stream-node-max-entries": _Parameter(100, *_ENTRIES),
    "tracking-table-max-keys": _Parameter(DEFAULT_MAX_KEYS, *_ENTRIES),
    "zset-max-listpack-entries": _Parameter(128, *_ENTRIES),
    "zset-max-listpack-value": _Parameter(64, *_ENTRIES, memory=True),
}
_NAMES: Final = {
    **{name: name for name in _PARAMETERS},
    **{name.replace("listpack", "ziplist"): name for name in _PARAMETERS},
    "lua-time-limit": "busy-reply-threshold",
}
"""The canonical name for each name, including those from before Redis 7."""


class _MutableParameters:
    """The values of the parameters that CONFIG SET can change on this node."""

    def __init__(self) -> None:
        self._values = {name: parameter.default for name, parameter in _PARAMETERS.items()}

    def __contains__(self, name: str) -> bool:
        return name in _NAMES

    def __getitem__(self, name: str) -> int:
        return self._values[name]

    def values(self) -> dict[str, str]:
        """Return the names and values for CONFIG GET."""
        return {name: str(self._values[known]) for name, known in _NAMES.items()}

    def problem(self, name: str, data: bytes) -> str | None:
        """Return why the parameter `name` cannot be set to `data`, or None if it can."""
        parameter = _PARAMETERS[_NAMES[name]]
        return parameter.problem(_parse(parameter, data))

    def set(self, name: str, data: bytes) -> None:
        """Set the parameter `name` to `data`, which `problem` has accepted."""
        known = _NAMES[name]
        value = _parse(_PARAMETERS[known], data)
        if value is not None:
            self._values[known] = value


def _parse(parameter: _Parameter, data: bytes) -> int | None:
    if not parameter.memory:
        return parse_integer(data)
    found = _MEMORY.fullmatch(data)
    return None if found is None else int(found[1]) * _UNITS[(found[2] or b"").lower()]


class Configuration:
    """The handlers of the CONFIG subcommands. `reset_counters` resets the counters of INFO."""

    def __init__(self, context: CommandContext, reset_counters: Callable[[], None]) -> None:
        self._scripts = context.scripts
        self._tracking = context.tracking
        self._facts = context.facts
        self._replica = context.replica
        self._reset_counters = reset_counters
        self._slow_log = context.statistics.slow_log
        self._mutable = _MutableParameters()
        self.handlers: dict[str, Handler] = {
            "config|get": self._get,
            "config|resetstat": self._reset_statistics,
            "config|rewrite": self._rewrite,
            "config|set": self._set,
        }

    def _parameters(self) -> dict[str, str]:
        facts = self._facts()
        others = str(self._replica.majority - 1)
        mutable = self._mutable.values()
        if not self._tracking.is_enabled:
            del mutable["tracking-table-max-keys"]
        return dict(
            sorted(
                {
                    **_FIXED,
                    **mutable,
                    "bind": facts.bound,
                    "client-query-buffer-limit": str(facts.max_request_bytes),
                    "cluster-enabled": "no" if hides_cluster(self._replica, facts) else "yes",
                    "dir": facts.data_dir,
                    "loglevel": _LOG_LEVELS.get(facts.log_level, "notice"),
                    "maxclients": str(facts.max_clients),
                    "min-replicas-to-write": others,
                    "min-slaves-to-write": others,
                    notifications.PARAMETER: shown(self._replica.machine.notification_flags),
                    "port": str(facts.tcp_port),
                    "proto-max-bulk-len": str(facts.max_bulk_bytes),
                    "tcp-backlog": str(facts.tcp_backlog),
                    "tcp-keepalive": str(facts.keep_alive_seconds),
                    "unixsocket": facts.unix_socket.decode(errors="replace"),
                }.items()
            )
        )

    def _get(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        parameters = {name.encode(): value.encode() for name, value in self._parameters().items()}
        found: dict[Reply, Reply] = {}
        patterns = {arg for arg in args if any(special in arg for special in (b"*", b"?", b"["))}
        check_pattern(b"".join(patterns))  # compiling long patterns is slow
        for arg in dict.fromkeys(args):
            if arg not in patterns:  # Redis echoes the client's spelling
                if arg.lower() in parameters and arg.lower() not in found:
                    found[arg] = parameters[arg.lower()]
                continue
            pattern = Pattern(arg.lower())
            found.update((name, value) for name, value in parameters.items() if pattern.matches(name))
        return found

    def _set(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) % 2:
            fail(SYNTAX_ERROR)
        parameters = self._parameters()
        names = [arg.lower().decode("utf-8", "surrogateescape") for arg in args[::2]]
        for name, spelled in zip(names, args[::2], strict=True):
            if name not in parameters:
                fail(f"Unknown option or number of arguments for CONFIG SET - '{printable(spelled)}'")
        for position, name in enumerate(names):
            if name in names[:position]:
                _refuse(name, "duplicate parameter")
        wanted = dict(zip(names, args[1::2], strict=True))
        for name, value in wanted.items():
            if name in self._mutable:
                problem = self._mutable.problem(name, value)
                if problem is not None:
                    _refuse(name, problem)
            elif name == notifications.PARAMETER:
                if notifications.parse_flags(value) != self._replica.machine.notification_flags:
                    _refuse(name, "it applies to the whole cluster; set it in a CONFIG SET of its own")
            elif value != parameters[name].encode():
                _refuse(name, "can't set immutable config")
        for name, value in wanted.items():
            if name in self._mutable:
                self._mutable.set(name, value)
        self._scripts.busy_after_ms = self._mutable["busy-reply-threshold"]
        self._tracking.limit_keys(self._mutable["tracking-table-max-keys"])
        self._slow_log.configure(self._mutable["slowlog-log-slower-than"], self._mutable["slowlog-max-len"])
        return OK

    def _reset_statistics(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        self._reset_counters()
        return OK

    def _rewrite(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        fail("The server is running without a config file")


def _refuse(name: str, reason: str) -> None:
    fail(f"CONFIG SET failed (possibly related to argument '{name}') - {reason}")
