"""SLOWLOG GET, LEN and RESET, with Redis's reply format."""

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from raftkv.kv.acl.redaction import redacted
from raftkv.kv.arguments import parse_integer
from raftkv.kv.replies import OK, Reply, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.interfaces import NodeFacts
from raftkv.node.router.slow_log import SlowLog, abbreviated

_DEFAULT_COUNT: Final = 10
_CLOCK_STEP_MS: Final = 1_000
"""A smaller change between the clocks is ignored, so that an entry shows the same time in every reply."""


class SlowLogCommands:
    """The handlers of the SLOWLOG subcommands. `facts` provides the clocks."""

    def __init__(self, log: SlowLog, facts: Callable[[], NodeFacts]) -> None:
        self._log = log
        self._facts = facts
        self._wall_offset_ms = 0
        self.handlers: dict[str, Handler] = {
            "slowlog|get": self._get,
            "slowlog|len": lambda connection, args: len(log.entries),
            "slowlog|reset": self._reset,
        }

    def _get(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) > 1:
            fail("unknown subcommand or wrong number of arguments for 'get'. Try SLOWLOG HELP.")
        count = parse_integer(args[0]) if args else _DEFAULT_COUNT
        if count is None or count < -1:
            fail("count should be greater than or equal to -1")
        facts = self._facts()
        offset_ms = facts.wall_us // 1000 - facts.monotonic_ms
        if abs(offset_ms - self._wall_offset_ms) > _CLOCK_STEP_MS:
            self._wall_offset_ms = offset_ms
        newest = islice(reversed(self._log.entries), None if count == -1 else count)
        return [
            [
                self._log.recorded - 1 - age,
                (answered_ms + self._wall_offset_ms) // 1000,
                1000 * took_ms,
                [*redacted(abbreviated(request))],
                address.encode(),
                name,
            ]
            for age, (request, answered_ms, took_ms, address, name) in enumerate(newest)
        ]

    def _reset(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        self._log.entries.clear()
        return OK
