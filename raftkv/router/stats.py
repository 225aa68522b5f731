"""How often each command was answered, how, and after how long: INFO commandstats, and the errors of INFO errorstats.

A command is counted when its reply leaves. What Redis calls the time of a command is what it kept its one thread busy for; here a command
is executed on several nodes, together with others, and no node knows its part. So its time is how long the client waited: from the arrival
of the request at this node to the turn in which its reply leaves, replication and what is before it on the connection included.

What always holds: a request costs a look into one table and a few additions; and however many names clients invent, only those of the
table are kept.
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
"""Where the command stands in a request of the client library that is to be applied once: it is counted under its own name."""

_NOT_EXECUTED: Final = frozenset(("CLUSTERDOWN", "OVERLOADED"))
"""Errors that are said only of what did not happen."""


class CommandCounters:
    """What is counted of one command. `rejected` ones were not executed, and are not among the `calls`; `failed` ones are."""

    __slots__ = ("calls", "failed", "rejected", "waited_ms")

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Begin anew."""
        self.calls = self.failed = self.rejected = self.waited_ms = 0

    def __str__(self) -> str:
        """As in INFO commandstats."""
        each_us = 1000 * self.waited_ms / self.calls if self.calls else 0
        return (
            f"calls={self.calls},usec={1000 * self.waited_ms},usec_per_call={each_us:.2f},"
            f"rejected_calls={self.rejected},failed_calls={self.failed}"
        )


class Arrival(Struct, gc=False):
    """Requests for one command that came together, of which `count` are not answered; `arrived_ms` says when."""

    counters: CommandCounters
    count: int
    arrived_ms: int


class CommandStatistics:
    """Counts the commands of one node. `processed` are all that were answered, `errors` those answered with an error, by its code; these
    two only grow."""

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
        """Note behind `arrivals` where `requests`, which come now, will be counted."""
        if len(requests) == 1:
            arrivals.append(Arrival(self.counters_for(requests[0]), 1, now_ms))
            return
        all_counters = [self.counters_for(request) for request in requests]
        arrivals.extend([Arrival(counters, len(list(same)), now_ms) for counters, same in groupby(all_counters)])

    def counters_for(self, request: Sequence[bytes]) -> CommandCounters:
        """Where `request` is counted."""
        return self._by_spelling.get(request[0]) or self._find(request)

    def _find(self, request: Sequence[bytes]) -> CommandCounters:
        """The same for a command that is spelled in another way, contained in another, or none."""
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
        """The first of the requests in `arrivals` leave with these replies, and are taken out."""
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
        """A request that is counted in `counters` leaves with `reply`, after so long."""
        self.processed += 1
        counters.calls += 1
        counters.waited_ms += waited_ms
        if type(reply) is Failure:
            self._failed(counters, reply, waited_ms)

    def _failed(self, counters: CommandCounters, failure: Failure, waited_ms: int) -> None:
        self.errors[failure.code] = self.errors.get(failure.code, 0) + 1
        # The few commands that find for themselves that they have too many arguments, as PING does, count as failed in Redis.
        if failure.code in _NOT_EXECUTED or failure.message.startswith("wrong number of arguments for "):
            counters.rejected += 1
            counters.calls -= 1
            counters.waited_ms -= waited_ms
        else:
            counters.failed += 1

    def reset(self) -> None:
        """CONFIG RESETSTAT, as far as commands are told apart."""
        for counters in self._counters.values():
            counters.reset()

    def fields(self) -> Iterator[tuple[str, object]]:
        """Of INFO commandstats."""
        for name, counters in sorted(self._counters.items()):
            if counters.calls or counters.rejected:
                yield f"cmdstat_{name}", counters
