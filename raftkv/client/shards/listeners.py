"""A subscription in a cluster that may be sharded.

Groups relay PUBLISH, so one group is enough for ordinary channels. Keyspace notifications stay in their group, so a
subscription that can match them listens to every group, in turn. `Missed` follows once it listens to a new group.
"""

import math
import re
from collections import deque
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftkv.client.protocol import ClientProtocol, Effect, Outcome, Slot
from raftkv.client.shards.branches import branch_of, unless_outdated, via
from raftkv.client.shards.routing import any_group
from raftkv.client.subscription import EventFlow, Listener, Message, Missed
from raftkv.errors import Unavailable

_NOTIFICATIONS: Final = (b"__keyspace@", b"__keyevent@")
_ROUND_S: Final = 0.02
"""How long it takes to poll all groups while none has an event."""


@dataclass
class _Source:
    """The subscription at one group. If that is down, it is left out until `retry_s`, so that the others are heard."""

    group: str
    slot: Slot
    listener: Listener
    has_begun: bool = False
    retry_s: float = -math.inf


class GroupListeners:
    """Has the arguments and methods of `Listener`. Unless it `follows` the map, it keeps to the group of `core`."""

    def __init__(
        self,
        core: ClientProtocol,
        slot: Slot,
        channels: Sequence[bytes],
        patterns: Sequence[bytes],
        timeout_s: float,
        follows: bool,
    ) -> None:
        self._core, self._slot, self._follows = core, slot, follows
        self._channels, self._patterns, self._timeout_s = channels, patterns, timeout_s
        self._needs_all = follows and (
            any(channel.startswith(_NOTIFICATIONS) for channel in channels) or any(map(_may_match, patterns))
        )
        self._main = self._source(core.group)
        """The source of ordinary messages."""
        self._sources = deque([self._main])

    @property
    def ended(self) -> bool:
        """See `Listener.ended`."""
        return self._slot.ended is not None

    def _source(self, group: str) -> _Source:
        core = self._core.of_group(group)
        slot = self._slot if core is self._core else branch_of(self._slot, core)
        slot.ended = self._slot.ended
        listener = Listener(core, slot, self._channels, self._patterns, self._timeout_s, asks_map=self._needs_all)
        return _Source(group, slot, listener)

    def _run(self, source: _Source, flow: Generator[Effect, Outcome, Any]) -> EventFlow:
        return flow if source.slot is self._slot else via(source.slot, flow)

    def _add_new_groups(self) -> None:
        if self._needs_all and len(self._core.map.ranges) > len(self._sources):
            known = {source.group for source in self._sources}
            self._sources.extendleft(self._source(name) for name in self._core.map.ranges if name not in known)

    def begin(self) -> EventFlow:
        """See `Listener.begin`."""

        def is_outdated() -> bool:
            return self._follows and self._main.group != self._core.map.default

        if not (self._follows and self._core.map.is_split):
            yield from unless_outdated(self._slot, self._begin(self._main), is_outdated)
        if not self._main.has_begun:
            self._main = self._sources[0] = self._source(any_group(self._core))
        self._add_new_groups()
        for source in self._sources:
            if not source.has_begun:
                yield from self._begin(source)
        return None

    def _begin(self, source: _Source) -> EventFlow:
        try:
            yield from self._run(source, source.listener.begin())
        except Unavailable:
            self._core.of_group(source.group).has_failed = True
            raise
        source.has_begun = True
        return None

    def next(self, timeout_s: float | None) -> EventFlow:
        """See `Listener.next`."""
        if not self._needs_all:
            return (yield from self._next_at_any_group(timeout_s))
        clock, sources = self._core.clock, self._sources
        end_s = math.inf if timeout_s is None else clock() + timeout_s
        wait_s = 0.0
        while True:
            self._add_new_groups()
            now_s = clock()
            for source in [one for one in sources if one.retry_s <= now_s] or [*sources]:
                if (event := (yield from self._poll(source, wait_s))) is not None:
                    return event
            if clock() >= end_s:
                return None
            wait_s = min(end_s - clock(), _ROUND_S if len(sources) > 1 else 1.0) / len(sources)

    def _next_at_any_group(self, timeout_s: float | None) -> EventFlow:
        try:
            return (yield from self._run(self._main, self._main.listener.next(timeout_s)))
        except Unavailable:
            if self.ended or not (self._follows and self._core.map.is_split):
                raise
        failed = self._main.group
        self._core.of_group(failed).has_failed = True
        source = self._source(any_group(self._core))
        yield from self._begin(source)
        self._main = source
        return Missed(f"the group {failed} is unavailable")

    def _poll(self, source: _Source, wait_s: float) -> EventFlow:
        try:
            if not source.has_begun and source is not self._main:
                yield from self._begin(source)
                return Missed(f"slots have moved to the new group {source.group}")
            while True:
                event = yield from self._run(source, source.listener.next(wait_s))
                if source is self._main or not isinstance(event, Message) or event.channel.startswith(_NOTIFICATIONS):
                    return event
                if not source.listener.has_events:  # the main source has its own copy of a relayed message
                    return None
        except Unavailable:
            source.retry_s = self._core.clock() + self._timeout_s
            raise
        finally:
            if not source.listener.has_events:
                self._sources.remove(source)
                self._sources.append(source)


def _may_match(pattern: bytes) -> bool:
    """Return whether the glob `pattern` may match the channel of a keyspace notification."""
    literal = re.split(rb"[*?[\\]", pattern, maxsplit=1)[0]
    return literal.startswith(_NOTIFICATIONS) or any(prefix.startswith(literal) for prefix in _NOTIFICATIONS)
