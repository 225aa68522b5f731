"""Per-command counters, for INFO commandstats and errorstats.

A command is counted when its reply is delivered. Redis reports a command's execution time. Here a command runs on
several nodes, batched with others, so the time reported is the client's wait: from the request's arrival to the
delivery of its reply, including replication and earlier requests on the connection.

Counting a request takes one table lookup and a few additions. Unknown command names take no memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from msgspec import Struct

from raftkv.kv.commands.table import SPECS, find_spec, find_subcommand
from raftkv.kv.replies import Failure, Reply

_WRAPPER: Final = "raftkv.once"
_WRAPPED: Final = 4
"""The position of the wrapped command in a RAFTKV.ONCE request, which is counted under that command's name."""

_NOT_EXECUTED: Final = frozenset(("CLUSTERDOWN", "OVERLOADED"))
"""The definite errors: the command was not executed."""


class CommandCounters:
    """The counters of one command. `calls` includes the `failed` calls, but not the `rejected` ones."""

    __slots__ = ("calls", "failed", "rejected", "waited_ms")

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Set all counters to 0."""
        self.calls = self.failed = self.rejected = self.waited_ms = 0

    def __str__(self) -> str:
        """Format the counters as in INFO commandstats."""
        each_us = 1000 * self.waited_ms / self.calls if self.calls else 0
        return (
            f"calls={self.calls},usec={1000 * self.waited_ms},usec_per_call={each_us:.2f},"
            f"rejected_calls={self.rejected},failed_calls={self.failed}"
        )


class Arrival(Struct, gc=False):
    """Consecutive requests for one command that arrived together. `count` of them are still unanswered."""

    counters: CommandCounters
    count: int
    arrived_ms: int


class CommandStatistics:
    """The counters of a node. `processed` counts all replies and `errors` errors by code; neither is ever reset."""

    def __init__(self) -> None:
        self.processed = 0
        self.errors: dict[str, int] = {}
        self._counters: dict[str, CommandCounters] = {}
        self._unknown = CommandCounters()
        self._by_spelling: dict[bytes, CommandCounters] = {}
        for name, spec in SPECS.items():
            if not spec.subcommands and name != _WRAPPER:
                self._by_spelling[name.encode()] = self._by_spelling[name.upper().encode()] = self._counters[name] = (
                    CommandCounters()
                )

    def arrived(self, arrivals: deque[Arrival], requests: Sequence[Sequence[bytes]], now_ms: int) -> None:
        """Append newly arrived `requests` to a connection's `arrivals`."""
        if len(requests) == 1:
            arrivals.append(Arrival(self.counters_for(requests[0]), 1, now_ms))
            return
        all_counters = [self.counters_for(request) for request in requests]
        arrivals.extend([Arrival(counters, len(list(same)), now_ms) for counters, same in groupby(all_counters)])

    def counters_for(self, request: Sequence[bytes]) -> CommandCounters:
        """Return the counters for `request`."""
        return self._by_spelling.get(request[0]) or self._find(request)

    def _find(self, request: Sequence[bytes]) -> CommandCounters:
        """Return the counters for a mixed-case, wrapped or unknown command, or for a subcommand."""
        spec, place = find_spec(request[0]), 0
        if spec is not None and spec.name == _WRAPPER and len(request) > _WRAPPED:
            spec, place = find_spec(request[_WRAPPED]), _WRAPPED
        if spec is None:
            return self._unknown
        name = spec.name
        if spec.subcommands and len(request) > place + 1:
            inside = find_subcommand(spec, request[place + 1])
            if inside is None:
                return self._unknown
            name = f"{name}|{inside.name}"
        return self._counters.setdefault(name, CommandCounters())

    def answered(self, arrivals: deque[Arrival], replies: Sequence[Reply], now_ms: int) -> None:
        """Count `replies` against the oldest of `arrivals`, and remove those."""
        total = len(replies)
        self.processed += total
        start = 0
        while arrivals and start < total:
            first = arrivals[0]
            counters, waited_ms = first.counters, now_ms - first.arrived_ms
            end = start + first.count
            if end <= total:
                arrivals.popleft()
            else:
                first.count = end - total
                end = total
            counters.calls += end - start
            counters.waited_ms += (end - start) * waited_ms
            for reply in replies[start:end]:
                if type(reply) is Failure:
                    self._failed(counters, reply, waited_ms)
            start = end

    def answered_one(self, counters: CommandCounters, reply: Reply, waited_ms: int) -> None:
        """Count one reply from the fast path."""
        self.processed += 1
        counters.calls += 1
        counters.waited_ms += waited_ms
        if type(reply) is Failure:
            self._failed(counters, reply, waited_ms)

    def _failed(self, counters: CommandCounters, failure: Failure, waited_ms: int) -> None:
        self.errors[failure.code] = self.errors.get(failure.code, 0) + 1
        # Redis counts an arity error as failed for the few commands that check it themselves, such as PING.
        if failure.code in _NOT_EXECUTED or failure.message.startswith("wrong number of arguments for "):
            counters.rejected += 1
            counters.calls -= 1
            counters.waited_ms -= waited_ms
        else:
            counters.failed += 1

    def reset(self) -> None:
        """Reset the per-command counters, for CONFIG RESETSTAT."""
        for counters in self._counters.values():
            counters.reset()

    def fields(self) -> Iterator[tuple[str, object]]:
        """Yield the fields of INFO commandstats."""
        for name, counters in sorted(self._counters.items()):
            if counters.calls or counters.rejected:
                yield f"cmdstat_{name}", counters
