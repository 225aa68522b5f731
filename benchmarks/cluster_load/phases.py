"""The requests of each step of a run, and what their replies mean. `clients` sends them."""

import math
import random
from abc import ABC, abstractmethod
from array import array
from binascii import crc_hqx
from bisect import bisect
from collections import deque
from collections.abc import Callable
from itertools import accumulate
from typing import Final, Literal

from raftkv.client.retry import is_lack_of_space
from raftkv.client.url import Address
from raftkv.errors import ReplyError
from raftkv.support.slots import HOME_SLOT, SLOTS
from raftkv_bench.cluster_load.interrupts import Interrupts
from raftkv_bench.cluster_load.ledger import ABSENT, FOREIGN, Ledger, Write
from raftkv_bench.cluster_load.plan import MIN_VALUE_BYTES, Plan
from raftkv_bench.cluster_load.timeline import Timeline, Wait

ZIPF_EXPONENT: Final = 0.99
"""As in YCSB."""
SWEEP_CLIENTS: Final = 8
SWEEP_BATCH: Final = 64
SWEEP_BATCH_BYTES: Final = 1 << 18
_PERMANENT: Final = ("ERR", "NOPERM", "OOM", "WRONGTYPE")
_UNREAD: Final = FOREIGN + 1
Command = Literal["SET", "GET", "DEL"]


class Request:
    """An encoded request.

    Attributes:
        began: When it was due.
        redirect: Its latest MOVED or ASK reply.
        importer: The node that an ASK reply has named, which is importing the slot.
    """

    __slots__ = ("began", "data", "importer", "key", "redirect", "slot", "wait", "write")
    wait: Wait

    def __init__(self, key: int, slot: int, data: bytes, began: float, write: Write | None) -> None:
        self.key, self.slot, self.data, self.began, self.write = key, slot, data, began, write
        self.redirect = ""
        self.importer: Address | None = None


class Keys:
    """The keys of a run, under `prefix`. It encodes their requests, and reports the replies to `ledger`.

    A write to an existing key has `XX`, because a frozen node may deliver it after the key has been deleted.

    Attributes:
        is_plain: Whether unchecked writes omit `XX`.
    """

    def __init__(self, plan: Plan, db: int, prefix: str) -> None:
        self.prefix = prefix
        self.ledger = Ledger(plan.keys if plan.check else 0)
        self.is_plain = True
        self._is_checked = plan.check
        self._name = self.prefix.encode() + b"%d"
        self._db = db
        self._value_bytes = plan.value_bytes
        self._value = random.randbytes(plan.value_bytes)
        self._padding = self._value[MIN_VALUE_BYTES:]
        self._final = array("Q", [_UNREAD]) * (plan.keys if plan.check else 0)

    def request(self, command: Command, key: int, began: float) -> Request:
        """Return a request for the key with the number `key`."""
        name, write = self._name % key, None
        if command != "SET":
            data = b"*2\r\n$3\r\n%b\r\n$%d\r\n%b\r\n" % (command.encode(), len(name), name)
        elif not self._is_checked:
            data = (
                b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n"
                if self.is_plain
                else b"*4\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n$2\r\nXX\r\n"
            ) % (len(name), name, self._value_bytes, self._value)
        else:
            write = self.ledger.begin(key)
            data = (
                b"*4\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b%b\r\n$3\r\nGET\r\n"
                if write.creates
                else b"*5\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b%b\r\n$2\r\nXX\r\n$3\r\nGET\r\n"
            ) % (len(name), name, self._value_bytes, write.version.to_bytes(MIN_VALUE_BYTES), self._padding)
        return Request(key, HOME_SLOT if self._db else crc_hqx(name, 0) % SLOTS, data, began, write)

    def _version(self, value: object) -> int:
        """Return the version of a value that the server has returned."""
        if isinstance(value, bytes) and len(value) == self._value_bytes and value.endswith(self._padding):
            return min(int.from_bytes(value[:MIN_VALUE_BYTES]), FOREIGN) or FOREIGN
        return ABSENT if value is None else FOREIGN

    def answer(self, write: Write, reply: object) -> bool:
        """Record the reply to `write`, and return whether it took effect."""
        if reply is None and not write.creates:
            self.ledger.miss(write)
            return False
        self.ledger.acknowledge(write, self._version(reply))
        return True

    def read_back(self, key: int, reply: object) -> None:
        """Record the final value of a key. A later call for the same key overrides this one."""
        if self._is_checked:
            self._final[key] = self._version(reply)

    def check_final_values(self) -> None:
        """Report the values that were read back to the ledger. Call this once."""
        for key, version in enumerate(self._final):
            if version != _UNREAD:
                self.ledger.read_back(key, version)

    def fail(self, request: Request, is_definite: bool) -> None:
        """Record that `request` has failed."""
        if request.write is not None:
            (self.ledger.refuse if is_definite else self.ledger.abandon)(request.write)


class Phase(ABC):
    """A source of requests. Times are those of `time.perf_counter`.

    Attributes:
        clients: How many clients send the requests.
        next_due: When `take` will have a request, if it has none now and that is known.
        is_exhausted: Whether `take` has nothing more, unless a request fails.
        is_aborted: Whether to end without waiting for replies.
        waits_for_leader: Whether a request waits if its slot has no node. Otherwise it fails.
    """

    clients: int
    next_due = math.inf
    is_exhausted = False
    is_aborted = False
    waits_for_leader = True

    @abstractmethod
    def take(self, now: float) -> list[Request]:
        """Return the next batch for a client, or an empty list."""

    @abstractmethod
    def succeed(self, request: Request, reply: object, now: float) -> None:
        """Record a reply that is not an error."""

    @abstractmethod
    def fail(self, request: Request, reason: str, is_definite: bool) -> None:
        """Record a failure. Unless it `is_definite`, the request may have taken effect, or may still do so."""

    @abstractmethod
    def tick(self, now: float) -> None:
        """Do what depends on the time. Called before the first `take`, and then every few milliseconds."""


class Sweep(Phase):
    """Sends `command` for each of the first `count` keys, until it succeeds.

    After `patience_s` without a success, it tries each remaining key only once, which serves the groups that still
    work. After twice that time it ends. A sweep of SET ends as soon as it gives up one key, which it does at the first
    refusal for lack of space: until its keys are deleted, the other clients' writes are refused too.

    Attributes:
        started: The number of keys for which a request was made.
        remaining: The number of keys without a success.
        problem: The reason for the latest failure.
    """

    def __init__(
        self, command: Command, keys: Keys, count: int, plan: Plan, patience_s: float, is_stopped: Callable[[], bool]
    ) -> None:
        self.clients = min(plan.clients, SWEEP_CLIENTS)
        self.started, self.remaining, self.problem = 0, count, ""
        self._command, self._keys, self._count = command, keys, count
        self._batch = max(1, min(SWEEP_BATCH, SWEEP_BATCH_BYTES // plan.value_bytes))
        self._patience_s = patience_s
        self._is_stopped = is_stopped
        self._retries: deque[int] = deque()
        self._succeeded_at = math.inf
        self._has_ended = False

    def take(self, now: float) -> list[Request]:
        batch: list[Request] = []
        while len(batch) < self._batch and not self._has_ended and (self._retries or self.started < self._count):
            if self._retries:
                key = self._retries.popleft()
            else:
                key, self.started = self.started, self.started + 1
            batch.append(self._keys.request(self._command, key, now))
        self.is_exhausted = not batch
        return batch

    def succeed(self, request: Request, reply: object, now: float) -> None:
        self.remaining -= 1
        self._succeeded_at = now
        if request.write is not None:
            self._keys.answer(request.write, reply)
        elif self._command == "GET":
            self._keys.read_back(request.key, reply)

    def fail(self, request: Request, reason: str, is_definite: bool) -> None:
        self._keys.fail(request, is_definite)
        if not ((self.is_aborted or self._has_ended) and self.problem):
            self.problem = reason
        is_full = self._command == "SET" and is_lack_of_space(ReplyError(reason))
        if self.waits_for_leader and not (is_full or reason.startswith(_PERMANENT)):
            self._retries.append(request.key)
        elif self._command == "SET":
            self._has_ended = True

    def tick(self, now: float) -> None:
        self._succeeded_at = min(self._succeeded_at, now)
        stalled_s = now - self._succeeded_at
        if stalled_s > self._patience_s:
            self.waits_for_leader = False
        if self._is_stopped():
            # The writes in flight create keys, so they must end before the keys are deleted.
            self._has_ended, self.waits_for_leader, self.is_aborted = True, False, self._command != "SET"
        if stalled_s > 2 * self._patience_s:
            self.is_aborted = True


class Load(Phase):
    """The measured load.

    In an open loop, latency counts from the time at which a request was due, also if no client was free then. This
    avoids coordinated omission. A request that has found no client within `timeout_s` is an error.

    Args:
        groups: The group of each slot.
        proven_lost: Given the time, returns how many writes are known to be lost.
    """

    def __init__(
        self,
        plan: Plan,
        keys: Keys,
        timeline: Timeline,
        groups: list[int],
        timeout_s: float,
        interrupts: Interrupts,
        proven_lost: Callable[[float], int],
    ) -> None:
        self.clients = plan.clients
        self._plan, self._keys, self._timeline, self._groups = plan, keys, timeline, groups
        self._timeout_s, self._interrupts, self._proven_lost = timeout_s, interrupts, proven_lost
        self._reads = plan.reads_percent / 100
        self._weights = None
        if plan.distribution == "zipfian":
            self._weights = array("d", accumulate(rank**-ZIPF_EXPONENT for rank in range(1, plan.keys + 1)))
        self._scheduled = 0

    def take(self, now: float) -> list[Request]:
        rate, timeline = self._plan.rate, self._timeline
        if rate is None:
            self.is_exhausted = now >= timeline.end
            return [] if self.is_exhausted else [self._request(now, now) for _ in range(self._plan.pipeline)]
        batch: list[Request] = []
        while (due := timeline.began + self._scheduled / rate) <= now and due < timeline.end:
            if len(batch) == self._plan.pipeline:
                break
            batch.append(self._request(due, now))
            self._scheduled += 1
        self.is_exhausted = due >= timeline.end and now >= timeline.end
        self.next_due = math.inf if self.is_exhausted else min(due, timeline.end)
        return batch

    def _request(self, due: float, now: float) -> Request:
        if (weights := self._weights) is None:
            key = int(random.random() * self._plan.keys)
        else:
            key = bisect(weights, random.random() * weights[-1], 0, len(weights) - 1)
        is_read = random.random() < self._reads
        request = self._keys.request("GET" if is_read else "SET", key, due)
        request.wait = self._timeline.begin(self._groups[request.slot], is_read, now)
        return request

    def succeed(self, request: Request, reply: object, now: float) -> None:
        self._timeline.answer(request.wait, now)
        if request.write is None or self._keys.answer(request.write, reply):
            self._timeline.succeed(now - request.began)
        else:
            self._timeline.count_errors("missing key: a write found that its key had vanished")

    def fail(self, request: Request, reason: str, is_definite: bool) -> None:
        self._keys.fail(request, is_definite)
        self._timeline.fail(request.wait, reason)

    def tick(self, now: float) -> None:
        timeline = self._timeline
        timeline.tick(now, self._proven_lost(now))
        if self._interrupts.count:
            timeline.end = min(timeline.end, now)
            self.is_aborted = self._interrupts.count > 1
        if (rate := self._plan.rate) is not None:
            expired = math.ceil((min(now - self._timeout_s, timeline.end) - timeline.began) * rate)
            if expired > self._scheduled:
                timeline.count_errors(
                    f"not sent: no client was free within {self._timeout_s:g} s", expired - self._scheduled
                )
                self._scheduled = expired
