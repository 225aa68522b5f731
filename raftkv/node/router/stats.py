"""Per-command counters, latencies and slow requests, for INFO, SLOWLOG and the metrics.

A command is counted when its reply is delivered. Redis reports a command's execution time. Here a command runs on
several nodes, batched with others, so the time reported is the client's wait: from the request's arrival to the
delivery of its reply, including replication and earlier requests on the connection.

As in Redis, a command in a transaction is counted only if EXEC has run it. It then gets the wait of that EXEC, which
is itself no write. So a transaction that is refused, discarded or aborted by its watches adds no successful write.

Counting a request takes one table lookup and a few additions. Unknown command names take no memory. Waits are
tallied by their length in milliseconds, and `tick` moves the tallies to the histograms.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final, Protocol

from msgspec import Struct

from raftkv.kv.command import Kind, Spec, Subcommand
from raftkv.kv.commands.table import SPECS, find_spec, find_subcommand
from raftkv.kv.replies import NO_ARRAY, Failure, Reply
from raftkv.node.router.counters import CommandCounters
from raftkv.node.router.slow_log import SlowLog
from raftkv.node.router.transaction_state import QUEUED, ClientTransaction
from raftkv.support.histogram import MILLISECOND_BOUNDS, Histogram

_WRAPPER: Final = "raftkv.once"
_WRAPPED: Final = 4
"""The position of the wrapped command in a RAFTKV.ONCE request, which is counted under that command's name."""

_TRANSACTIONS: Final = frozenset(("exec", "raftkv.exec", "raftkv.import"))
"""The commands that reply nil, and write nothing, if a watched key has changed."""

_PROBE: Final = "client|maint_notifications"
"""Healthy clients ask each new connection for this feature of Redis Enterprise, and expect an error from other servers."""

_NOT_EXECUTED: Final = frozenset(("CLUSTERDOWN", "CROSSSLOT", "MOVED", "OVERLOADED"))
"""The definite errors: the command was not executed."""

_REFUSALS: Final = {
    "BUSY": "Redis is busy running a script",
    "ERR": "wrong number of arguments for ",
    "NOAUTH": "Authentication required",
    "NOPERM": "this user has no permissions to ",
}
"""How the other refusals begin. Their codes are not enough, because a script may reply with one after it has written."""

_TOO_NEW: Final = "this command needs machine version "

MAX_ERROR_CODES: Final = 128
"""Further codes are counted as ERR, because a script can reply with any code."""

NODE_ERROR_CODES: Final = ("CLUSTERDOWN", "ERR", "OVERLOADED", "UNCERTAIN")
"""The codes that alerts depend on. They are counted whatever the limit."""

KINDS: Final = ("read", "write", "blocking", "other")
"""The kinds of command, each with a latency histogram. A blocking command waits as long as its client asks it to."""


class Client(Protocol):
    """What the statistics need of a connection."""

    address: str
    name: bytes
    arrivals: deque[Arrival]
    transaction: ClientTransaction

    @property
    def first_undelivered(self) -> int:
        """The ticket of the request after those whose replies are being counted."""


class Arrival(Struct, gc=False):
    """Consecutive requests for one command that arrived together. The last `count` of them are still unanswered.

    Attributes:
        requests: for the slow log; empty if they were dropped to free memory.
        started_ms: when earlier requests of the connection last got replies, if that was after the arrival.
    """

    counters: CommandCounters
    count: int
    arrived_ms: int
    requests: Sequence[Sequence[bytes]]
    started_ms: int = 0


class CommandStatistics:
    """The counters of a node. `processed` counts all commands and `errors` errors by code; neither is ever reset."""

    def __init__(self) -> None:
        self.processed = 0
        self.errors: dict[str, int] = {}
        self.errors_by_kind = dict.fromkeys(KINDS, 0)
        self.slow_log = SlowLog()
        self.recent_waits: dict[str, Counter[int]] = {}
        """For each kind that a reader has put here, how often each wait has occurred since. `tick` adds to them."""
        self._waits: dict[str, defaultdict[int, int]] = {kind: defaultdict(int) for kind in KINDS}
        self._latencies = {kind: Histogram(MILLISECOND_BOUNDS) for kind in KINDS}
        self._counters: dict[str, CommandCounters] = {}
        self._unknown = CommandCounters("other", self._waits["other"])
        self._probe = CommandCounters("other", self._waits["other"])
        self._by_spelling: dict[bytes, CommandCounters] = {}
        for name, spec in SPECS.items():
            if not spec.subcommands and name != _WRAPPER:
                self._by_spelling[name.encode()] = self._by_spelling[name.upper().encode()] = self._add(name, spec)

    def _add(self, name: str, spec: Spec, inside: Subcommand | None = None) -> CommandCounters:
        flags = (inside or spec).flags
        if "blocking" in flags or name == "wait":
            kind = "blocking"
        elif name == "raftkv.session":  # a client's preparation for its first write, which is counted itself
            kind = "other"
        elif "readonly" in flags:
            kind = "read"
        elif "write" in flags or name == "exec":
            kind = "write"
        else:
            kind = "other" if spec.kind is Kind.CONNECTION else spec.kind.value
        counters = self._counters[name] = CommandCounters(kind, self._waits[kind], commits=name in _TRANSACTIONS)
        return counters

    def arrived(self, arrivals: deque[Arrival], requests: Sequence[Sequence[bytes]], now_ms: int) -> None:
        """Append newly arrived `requests` to a connection's `arrivals`."""
        if len(requests) == 1:
            arrivals.append(Arrival(self.counters_for(requests[0]), 1, now_ms, requests))
            return
        names = {*map(itemgetter(0), requests)}
        if len(names) == 1 and (counters := self._by_spelling.get(names.pop())):
            arrivals.append(Arrival(counters, len(requests), now_ms, requests))
            return
        start = 0
        for counters, same in groupby([self.counters_for(request) for request in requests]):
            count = len(list(same))
            arrivals.append(Arrival(counters, count, now_ms, requests[start : start + count]))
            start += count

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
        name, inside = spec.name, None
        if spec.subcommands and len(request) > place + 1:
            inside = find_subcommand(spec, request[place + 1])
            if inside is None:
                is_probe = name == "client" and request[place + 1].lower() == b"maint_notifications"
                return self._probe if is_probe else self._unknown
            name = f"{name}|{inside.name}"
        return self._counters.get(name) or self._add(name, spec, inside)

    def answered(self, client: Client, replies: Sequence[Reply], now_ms: int) -> None:
        """Count `replies` against the oldest of the client's arrivals, and remove those.

        The slow log leaves out the time that a request spent blocked, or waiting for earlier replies.
        """
        arrivals, total = client.arrivals, len(replies)
        if not total:
            return
        self.processed += total
        start = started_ms = 0
        log, transaction = self.slow_log, client.transaction
        while arrivals and start < total:
            first = arrivals[0]
            counters, waited_ms, left = first.counters, now_ms - first.arrived_ms, first.count
            end = start + left
            if end <= total:
                arrivals.popleft()
            else:
                first.count = end - total
                end = total
            count, queued = end - start, 0
            if transaction.uncounted:
                queued = sum(reply is QUEUED for reply in replies[start:end])
                transaction.uncounted -= queued
                self.processed -= queued
                count -= queued
            counters.calls += count
            counters.waited_ms += count * waited_ms
            counters.waits[waited_ms] += count
            started_ms = now_ms if counters.blocks else max(started_ms, first.started_ms, first.arrived_ms)
            # An unknown command may be a misspelled one with a password.
            if (
                now_ms - started_ms >= log.threshold_ms
                and first.requests
                and not queued
                and counters is not self._unknown
            ):
                stop = len(first.requests) - left + count
                log.recorded += count
                for request in first.requests[stop - min(count, log.length) : stop]:
                    log.entries.append((request, now_ms, now_ms - started_ms, client.address, client.name))
            for reply in replies[start:end]:
                if type(reply) is Failure:
                    self._failed(counters, reply, waited_ms)
            if counters.commits:
                for ticket, reply in enumerate(replies[start:end], client.first_undelivered - total + start):
                    self._transaction_ended(counters, reply, transaction.executing.pop(ticket, None), waited_ms)
            start = end
        if arrivals:
            arrivals[0].started_ms = now_ms

    def answered_one(self, counters: CommandCounters, reply: Reply, waited_ms: int) -> None:
        """Count one reply from the fast path, which feeds the slow log itself, or from within the reply to EXEC."""
        self.processed += 1
        counters.calls += 1
        counters.waited_ms += waited_ms
        counters.waits[waited_ms] += 1
        if type(reply) is Failure:
            self._failed(counters, reply, waited_ms)
        elif counters.commits:
            self._transaction_ended(counters, reply, None, waited_ms)

    def _transaction_ended(
        self, counters: CommandCounters, reply: Reply, members: Sequence[CommandCounters] | None, waited_ms: int
    ) -> None:
        """Count the `members` of an EXEC if they have run.

        RAFTKV.EXEC has None. Unless it was aborted, it stays one write, which has failed if any of its commands has.
        """
        if members is not None and isinstance(reply, list):
            for member, its_reply in zip(members, reply, strict=False):
                self.answered_one(member, its_reply, waited_ms)
            self._count_as_other(counters, waited_ms)
        elif members is not None and isinstance(reply, Failure) and reply.code == "UNDERREPLICATED":
            for member in members:
                self.answered_one(member, None, waited_ms)
        elif reply is NO_ARRAY:
            self._count_as_other(counters, waited_ms)
        elif isinstance(reply, list) and Failure in map(type, reply):
            self._failed(counters, next(one for one in reply if type(one) is Failure), waited_ms)

    def _count_as_other(self, counters: CommandCounters, waited_ms: int) -> None:
        counters.waits[waited_ms] -= 1
        self._waits["other"][waited_ms] += 1

    def _failed(self, counters: CommandCounters, failure: Failure, waited_ms: int) -> None:
        if counters is self._probe:
            return
        errors, code = self.errors, failure.code
        if code not in errors and len(errors) >= MAX_ERROR_CODES and code not in NODE_ERROR_CODES:
            code = "ERR"
        errors[code] = errors.get(code, 0) + 1
        self.errors_by_kind[counters.kind] += 1
        # Redis counts an arity error as failed for the few commands that check it themselves, such as PING.
        if self._is_refusal(counters, failure):
            counters.rejected += 1
            counters.calls -= 1
            counters.waited_ms -= waited_ms
        else:
            counters.failed += 1

    def _is_refusal(self, counters: CommandCounters, failure: Failure) -> bool:
        if failure.code == "ERR" and _TOO_NEW in failure.message:  # a script also gets this from one of its calls
            return all(counters is not self._counters[name] for name in ("eval", "evalsha", "fcall"))
        if beginning := _REFUSALS.get(failure.code):
            return failure.message.startswith(beginning)
        return failure.code in _NOT_EXECUTED

    def tick(self) -> None:
        """Move the tallied waits to the histograms."""
        for kind, waits in self._waits.items():
            for waited_ms, count in waits.items():
                self._latencies[kind].observe(waited_ms / 1000, count)
            if waits and kind in self.recent_waits:
                self.recent_waits[kind].update(waits)
            waits.clear()

    def latencies(self) -> dict[str, Histogram]:
        """Return the time from request to reply, for each of `KINDS`."""
        self.tick()
        return self._latencies

    def totals(self) -> dict[str, int]:
        """Return the number of calls and rejections of each command that has had any. Unknown commands count as "unknown"."""
        named = {**self._counters, _PROBE: self._probe, "unknown": self._unknown}
        return {name: total for name, counters in sorted(named.items()) if (total := counters.total)}

    def reset(self) -> None:
        """Reset the per-command counters, for CONFIG RESETSTAT."""
        for counters in self._counters.values():
            counters.reset()

    def fields(self) -> Iterator[tuple[str, object]]:
        """Yield the fields of INFO commandstats."""
        for name, counters in sorted(self._counters.items()):
            if counters.calls or counters.rejected:
                yield f"cmdstat_{name}", counters
