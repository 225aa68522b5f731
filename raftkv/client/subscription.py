"""The sans-I/O protocol of a pub/sub subscription, with reconnection.

The messages of one connection are delivered once and in order. A message reaches only the subscribers that are
connected when it is published. When the connection breaks, the subscription moves to another node and delivers `Missed`
before any new message. The new connection is subscribed by then, so an application that rereads its state on `Missed`
loses no later update.

An idle connection is probed periodically to detect a hung node. The probe also refreshes the member list, so that a
subscription survives the replacement of all the nodes that it started with.
"""

from collections import deque
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Final

from raftkv.client.command import Text
from raftkv.client.protocol import TOPOLOGY_REQUEST, Broken, ClientProtocol, Effect, Exchange, Listen, Outcome, Slot
from raftkv.client.replies import Answer, encode_request
from raftkv.client.retry import REFUSALS
from raftkv.client.slot_map import MAP_REQUEST
from raftkv.client.topology import REFRESH_S
from raftkv.errors import InvalidRequest, ReplyError, Unavailable, Undecodable

PROBE_INTERVAL_S: Final = 5.0
"""Idle time before the connection is probed."""
_MIN_POLL_S: Final = 0.001
"""Minimum wait for data, so that a zero timeout still polls the socket."""
ENDED: Final = "this subscription has been closed"
_PING: Final = encode_request((b"PING",))


@dataclass(frozen=True, slots=True)
class Message[Text: (bytes, str)]:
    """A published message. `pattern` is the pattern that matched `channel`, or None for a direct subscription."""

    channel: Text
    data: Text
    pattern: Text | None = None


@dataclass(frozen=True, slots=True)
class Missed:
    """Marks a gap: the connection broke for `reason` and was replaced, so messages may have been lost."""

    reason: str


Event = Message[bytes] | Missed
EventFlow = Generator[Effect, Outcome, Event | None]


class Listener:
    """One subscription on its own connection.

    Args:
        core: Finds and connects to nodes.
        slot: The slot to use exclusively.
        channels: Channel names.
        patterns: Glob patterns for channel names.
        timeout_s: Seconds allowed for connecting and for the reply to a probe.
        asks_map: Whether to keep the slot map fresh, so that a split is noticed.

    Raises:
        InvalidRequest: There are neither channels nor patterns.
    """

    def __init__(
        self,
        core: ClientProtocol,
        slot: Slot,
        channels: Sequence[bytes],
        patterns: Sequence[bytes],
        timeout_s: float,
        *,
        asks_map: bool = False,
    ) -> None:
        if not channels and not patterns:
            raise InvalidRequest("subscribe was given no channel and no pattern")
        self._core = core
        self._slot = slot
        self._count = len(set(channels)) + len(set(patterns))
        named = [(b"SUBSCRIBE", *dict.fromkeys(channels)), (b"PSUBSCRIBE", *dict.fromkeys(patterns))]
        self._request = b"".join(encode_request(args) for args in named if len(args) > 1)
        self._timeout_s = timeout_s
        self._events: deque[Event] = deque()
        self._begun = False
        self._confirmed = 0
        self._refusal: ReplyError | None = None
        self._lost: str | None = None
        """Why the connection was lost."""
        self._received_s = 0.0
        """When data last arrived."""
        self._probed_s: float | None = None
        """When the unanswered probe was sent, or None."""
        self._asks_map = asks_map
        self._map_due_s = core.clock() + REFRESH_S

    @property
    def has_events(self) -> bool:
        """Whether `next` would return without receiving."""
        return bool(self._events)

    @property
    def ended(self) -> bool:
        """Whether the subscription is closed and will not reconnect."""
        return self._slot.ended is not None

    def begin(self) -> EventFlow:
        """Connect if necessary and subscribe. Messages published after this returns are delivered.

        Raises:
            Unavailable: No node was reachable in time, or the subscription is closed.
            ReplyError: A node rejected the subscription.
        """
        try:
            problem = yield from self._core.retry(self._subscribe, self._core.clock() + self._timeout_s)
        except GeneratorExit:  # the caller gave up before the node confirmed
            self._slot.address = None
            raise
        if problem is not None:
            raise Unavailable(f"{problem}; could not subscribe within {self._timeout_s:g} s")
        if self._begun and self._lost is not None:
            self._events.appendleft(Missed(self._lost))
        self._begun = True
        self._lost = None
        return None

    def next(self, timeout_s: float | None) -> EventFlow:
        """Return the next event, or None after `timeout_s` seconds. A timeout of None waits indefinitely.

        Raises:
            Unavailable: The subscription is closed, or reconnecting timed out and may be retried.
            ReplyError: A node rejected the subscription during a reconnection.
        """
        clock = self._core.clock
        end_s = None if timeout_s is None else clock() + timeout_s
        polled = False
        while not self._events:
            self._check()
            if self._slot.address is None:
                self._lost = self._lost or "there is no connection"
                yield from self.begin()
                continue
            now_s = clock()
            if polled and end_s is not None and now_s >= end_s:
                return None
            yield from self._poll(now_s, end_s)
            polled = True
        return self._events.popleft()

    def _check(self) -> None:
        """Raise `Unavailable` if the subscription is closed or its embedded node has stopped."""
        ended = self._slot.ended or self._core.ended
        if ended is not None:
            raise Unavailable(ended)

    def _poll(self, now_s: float, end_s: float | None) -> Generator[Effect, Outcome]:
        """Receive until `end_s` or the next probe deadline. Probe an idle node, and leave one that does not reply.

        The probe timers persist across calls, so that many short polls also detect a hung node.
        """
        topology = self._core.topology
        if self._asks_map and now_s >= self._map_due_s and self._slot.may_be_sharded:
            self._map_due_s = now_s + REFRESH_S
            yield from self._process((yield Exchange(MAP_REQUEST, 0, self._timeout_s)))
            if self._slot.address is None:
                return
        if self._probed_s is None and (topology.refresh_due(now_s) or now_s >= self._received_s + PROBE_INTERVAL_S):
            self._probed_s = now_s
            request = TOPOLOGY_REQUEST if topology.refresh_due(now_s) else _PING
            topology.start_refresh(now_s)
            yield from self._process((yield Exchange(request, 0, self._timeout_s)))
            if self._slot.address is None:
                return
        probe_deadline_s = (
            self._received_s + PROBE_INTERVAL_S if self._probed_s is None else self._probed_s + self._timeout_s
        )
        left_s = (probe_deadline_s if end_s is None else min(probe_deadline_s, end_s)) - now_s
        yield from self._process((yield Listen(max(left_s, _MIN_POLL_S))))
        if self._probed_s is not None and self._core.clock() >= probe_deadline_s:  # the probe is still unanswered
            yield from self._process(Broken(f"the node did not answer a probe within {self._timeout_s:g} s"))

    def _subscribe(self, left_s: float) -> Generator[Effect, Outcome, str | None]:
        self._check()  # it may have been closed since the last attempt
        problem = yield from self._core.connect(self._slot, left_s)
        if problem is not None:
            return problem
        self._confirmed = 0
        self._events.clear()  # left from a failed attempt; the Missed event covers them
        self._refusal = None
        end_s = self._core.clock() + left_s
        yield from self._process((yield Exchange(self._request, 1, left_s)))
        while self._confirmed < self._count and self._slot.address is not None and self._refusal is None:
            if self._core.clock() >= end_s:
                self._lost = "the node did not confirm the subscription"
                yield from self._core.leave(self._slot)
                break
            yield from self._process((yield Listen(end_s - self._core.clock())))
        refusal = self._refusal
        if refusal is not None:
            yield from self._core.leave(self._slot)
            if refusal.code not in REFUSALS:
                raise refusal
            return str(refusal)
        if self._slot.address is None:
            return self._lost
        self._core.topology.answered(self._slot.address, self._core.clock())
        return None

    def _process(self, outcome: Outcome) -> Generator[Effect, Outcome]:
        """Process received replies and a broken connection."""
        answers = outcome.answers if isinstance(outcome, Broken) else outcome or []
        if answers:
            self._received_s, self._probed_s = self._core.clock(), None
        for answer in answers:
            self._handle_reply(answer)
        if isinstance(outcome, Broken):
            self._lost = outcome.reason
            yield from self._core.leave(self._slot)

    def _handle_reply(self, answer: Answer) -> None:
        match answer:
            case [b"message", bytes(channel), bytes(data)]:
                self._events.append(Message(channel, data))
            case [b"pmessage", bytes(pattern), bytes(channel), bytes(data)]:
                self._events.append(Message(channel, data, pattern))
            case [b"subscribe" | b"psubscribe", *_]:
                self._confirmed += 1
            case [[int(), *_], *_]:
                self._asks_map |= not self._core.learn_members(answer)
            case bytes() if answer.startswith(b"{"):
                self._core.learn_map(answer)
            case ReplyError():
                self._refusal = answer
            case _:
                pass  # the reply to a probe


def decode_event(event: Event | None, decode: bool) -> object:
    """Return `event`, decoded as UTF-8 if requested.

    Raises:
        Undecodable: The message is not UTF-8. The error carries it, and the subscription continues.
    """
    if not decode or not isinstance(event, Message):
        return event
    try:
        return Message(
            event.channel.decode(), event.data.decode(), None if event.pattern is None else event.pattern.decode()
        )
    except UnicodeDecodeError as error:
        raise Undecodable(
            f"a message on {event.channel!r} is not UTF-8: {error.reason}; the error's .stored attribute has it", event
        ) from error
