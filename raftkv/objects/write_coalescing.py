"""Write coalescing: merge the hash writes of concurrent asyncio tasks into one HSET.

An HSET with 100 fields costs the cluster little more than an HSET with one.

Invariants:
- Each call is written by one command, sent after the call began, and gets that command's outcome.
- Calls are sent in order, and no two commands in flight share a field. The last write therefore wins, even after a
  cancellation.
- A call that is cancelled before it is sent is never written. After it is sent, it may be written. A command is
  cancelled when all its callers are. A command that continues for other callers is marked as orphaned: later writes
  wait for it, so that it cannot bring back a field that was deleted after the cancellation.
- Each call gets at least 90% of its timeout, even when an outage builds a backlog: a command only merges calls that
  began close together, and uses the deadline of the first.
"""

import asyncio
import math
from collections import deque
from collections.abc import Set
from contextvars import Context
from functools import partial
from time import monotonic
from typing import Final

from msgspec import Struct

from raftkv.client import AsyncClient
from raftkv.client.command import Command, Kind
from raftkv.client.replies import as_integer
from raftkv.errors import Busy

MAX_BATCH_BYTES: Final = 1 << 20
"""A command takes no more fields once it reaches this size. A larger value is not coalesced."""
LONG_FIELD_BYTES: Final = 4 << 10
"""A longer field name is not coalesced: nodes reject oversized names, which would fail the whole command."""
_MAX_IN_FLIGHT: Final = 4
"""Maximum commands in flight. Further writes queue for the next command, so a few tasks never wait for each other."""
_MAX_FIELDS: Final = 1_000
_MAX_START_SPREAD: Final = 0.1
"""Maximum spread of the start times of the calls in one command, as a fraction of the timeout."""


class _Call(Struct, gc=False):
    """One pending write. The caller awaits `done`."""

    field: bytes
    stored: bytes
    began_s: float
    done: asyncio.Future[None]


class WriteCoalescer:
    """Coalesces the writes that the tasks of one event loop make to the hash `key`."""

    def __init__(
        self, client: AsyncClient[bytes], key: bytes, loop: asyncio.AbstractEventLoop, orphans: set[asyncio.Task[None]]
    ) -> None:
        self.client = client
        self.loop = loop
        self._key = key
        self._timeout_s = client._seconds(None)
        self.clock = monotonic
        """Monotonic clock, in seconds."""
        self._waiting: deque[_Call] = deque()
        self._commands: dict[asyncio.Task[None], list[_Call]] = {}
        """Commands in flight, each with the calls that wait for it."""
        self._fields: set[bytes] = set()
        """Fields that the commands in flight write."""
        self._orphans = orphans
        """Commands in flight that may carry the write of a cancelled call."""
        self._scheduled = False
        """Whether `_send` is already scheduled on the event loop."""

    @property
    def in_flight(self) -> Set[asyncio.Task[None]]:
        """The commands in flight."""
        return self._commands.keys()

    async def store(self, field: bytes, stored: bytes) -> None:
        """Write one field, merged with other waiting writes."""
        done: asyncio.Future[None] = asyncio.Future(loop=self.loop)
        self._waiting.append(_Call(field, stored, self.clock(), done))
        if not self._scheduled:
            self._schedule()
        try:
            await done
        except asyncio.CancelledError:
            if field in self._fields:
                self._orphans.update(self._commands)
            self._cancel_abandoned()
            raise

    def _cancel_abandoned(self) -> None:
        """Cancel commands that have no caller left. Each cancelled call is visited once, as there may be thousands."""
        for command, calls in self._commands.items():
            while calls and calls[-1].done.cancelled():
                calls.pop()
            if not calls:
                command.cancel()

    def _schedule(self) -> None:
        """Schedule the next command after all ready tasks, so that callers just woken can add their next write."""
        if self._waiting and not self._scheduled and len(self._commands) < _MAX_IN_FLIGHT:
            self._scheduled = True
            self.loop.call_soon(self._send)

    def _send(self) -> None:
        self._scheduled = False
        calls = self._take_batch()
        if calls:
            command = self.loop.create_task(
                self._write(calls), context=Context()
            )  # it belongs to no caller's transaction
            self._commands[command] = calls
            fields = {call.field for call in calls}
            self._fields |= fields
            command.add_done_callback(partial(self._on_done, fields))
            self._schedule()

    def _take_batch(self) -> list[_Call]:
        """Take the calls for the next command. Return none if the first call's field is still in flight."""
        calls: list[_Call] = []
        waiting, fields, size_bytes, latest_s = self._waiting, self._fields, 0, math.inf
        while waiting and len(calls) < _MAX_FIELDS and size_bytes < MAX_BATCH_BYTES:
            call = waiting.popleft()
            if call.field in fields or call.began_s > latest_s:
                waiting.appendleft(call)
                break
            if not call.done.cancelled():
                if not calls:
                    latest_s = call.began_s + _MAX_START_SPREAD * self._timeout_s
                calls.append(call)
                size_bytes += len(call.field) + len(call.stored)
        return calls

    async def _write(self, calls: list[_Call]) -> None:
        left_s = calls[0].began_s + self._timeout_s - self.clock()
        if left_s <= 0:
            raise Busy(f"the write waited {self._timeout_s:g} s for earlier writes; the call did not happen")
        args = [b"HSET", self._key]
        for call in calls:
            args += call.field, call.stored
        await self.client.run(Command(tuple(args), Kind.WRITE, as_integer), timeout=left_s)

    def _on_done(self, fields: set[bytes], command: asyncio.Task[None]) -> None:
        """Pass the outcome of the finished `command` to its callers, release its `fields` and schedule the next one."""
        self._fields -= fields
        self._orphans.discard(command)
        is_cancelled = command.cancelled()
        error = None if is_cancelled else command.exception()
        for call in self._commands.pop(command):
            if is_cancelled:
                call.done.cancel()
            elif call.done.done():
                continue
            elif error is None:
                call.done.set_result(None)
            else:
                call.done.set_exception(error)
        self._schedule()
