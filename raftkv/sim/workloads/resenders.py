"""Simulated producers of large writes, which hang up after a timeout and resend on a new connection.

They all use one node, so that its queues grow. Each job is a pipeline, sent through a simulated socket: large writes,
and often a *follow-up* of another kind. Some producers half-close at once instead, as `nc` does, and some wait for as
long as it takes. The checks are:

- An acknowledged write happened, and a refused one never does.
- A write is dropped only if its client has hung up, and then nothing later on its connection takes effect.
- A message is dropped only after a dropped write.
- A process never applies an abandoned write after a resend that it has acknowledged, unless the write had timed out
  on its way to the log.
- No request stays in its socket after the burst.
"""

import random
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.replies import OK, Failure, Reply
from raftkv.node.router.overload.departures import ABANDONED
from raftkv.sim.checkers.model import TAG, Model
from raftkv.sim.env.client_port import Socket
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.interpreter import ADD
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Trace, Violation

_CONNECTIONS: Final = range(1 << 45, 1 << 46)
"""No other client uses these numbers, for connections or in tags."""
_PRODUCERS: Final = 24
_PADDING: Final = b"." * 600
_PAUSE_US: Final = (1_000, 20_000)
_BURST_US: Final = 2_000_000
_DRAIN_US: Final = 30_000_000

_PUBLISH: Final = [b"PUBLISH", b"jobs", b"stored"]


def _follow_ups(tag: bytes) -> list[list[list[bytes]]]:
    """Return the follow-ups that suit every seed. The last request of each list causes the effect."""
    return [
        [_PUBLISH],
        [[b"SPUBLISH", b"jobs", b"stored"]],
        [[b"MULTI"], _PUBLISH, [b"EXEC"]],
        [[b"MULTI"], _PUBLISH, [b"DEL", tag], [b"EXEC"]],
        [[b"SET", b"last job", tag]],
        [[b"BLPOP", b"always empty", b"0.005"]],
        [[b"SLOWLOG", b"RESET"]],
    ]


class _Attempt(Struct):
    node: SimNode
    start_count: int
    socket: Socket
    tags: list[bytes]
    follow_up: list[list[bytes]]
    earlier: list[_Attempt]
    """The abandoned attempts of the same job."""
    replies: list[Reply]
    hung_up: bool = False
    resent: bool = False


class Resenders:
    """Handles the replies to its own connections, and passes all other replies on to `others`."""

    def __init__(self, schedule: Schedule, trace: Trace, model: Model, rng: random.Random, others: Replies) -> None:
        self._schedule = schedule
        self._counts = trace.counts
        self._model = model
        self._rng = rng
        self._others = others
        self._nodes: Sequence[SimNode] = ()
        self._timeout_us = 0
        self._more_follow_ups: list[list[list[bytes]]] = []
        self._numbers = iter(_CONNECTIONS)
        self._open: dict[int, _Attempt] = {}
        self._acknowledged: list[_Attempt] = []
        self._stopped = False

    def begin(self, nodes: Sequence[SimNode], timeout_ms: int, *, scripts: bool, users: bool) -> None:
        """Start the producers. They use the first of `nodes` that serves, and may send `scripts` and change `users`."""
        if scripts:
            self._more_follow_ups.append([[b"EVAL", ADD, b"1", b"job count", b"1"]])
        if users:
            self._more_follow_ups.append([[b"ACL", b"SETUSER", b"producer"]])
        self._nodes, self._timeout_us = nodes, timeout_ms * 1_000
        self._schedule.after(_BURST_US, self.stop)
        for _ in range(_PRODUCERS):
            self._send_later([])

    def stop(self) -> None:
        """Send nothing more."""
        self._stopped = True

    def _send_later(self, earlier: list[_Attempt]) -> None:
        self._schedule.after(self._rng.randint(*_PAUSE_US), lambda: self._send(earlier))

    def _send(self, earlier: list[_Attempt]) -> None:
        if self._stopped:
            return
        node = next((node for node in self._nodes if node.serves), None)
        if node is None:
            self._send_later(earlier)
            return
        connection = next(self._numbers)
        count = len(earlier[0].tags) if earlier else self._rng.choice((1, 1, 2))
        tags = [b"%s%d:%s" % (TAG, next(self._numbers), _PADDING) for _ in range(count)]
        follow_ups = _follow_ups(b"%s%d:" % (TAG, next(self._numbers))) + self._more_follow_ups
        follow_up = self._rng.choice(follow_ups) if self._rng.random() < 0.5 else []
        socket = node.port.connect(connection, [[b"SET", b"job", tag] for tag in tags] + follow_up)
        self._open[connection] = _Attempt(node, node.start_count, socket, tags, follow_up, earlier, [])
        kind = self._rng.choices(("times out", "half-closes", "waits"), (18, 1, 1))[0]
        if kind == "times out":
            self._schedule.after(self._timeout_us, lambda: self._hang_up(connection, resend=True))
        elif kind == "half-closes":
            self._hang_up(connection, resend=False)

    def _hang_up(self, connection: int, *, resend: bool) -> None:
        attempt = self._open.get(connection)
        if attempt is not None:
            attempt.hung_up, attempt.resent = True, resend
            attempt.socket.hang_up(resets=resend and self._rng.random() < 0.5)
            if resend:
                self._send_later([*attempt.earlier, attempt])

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `Replies`."""
        if connection not in _CONNECTIONS:
            self._others.replied(node, connection, replies, close)
            return
        attempt = self._open.get(connection)
        if attempt is None:
            return
        expected = len(attempt.tags) + len(attempt.follow_up)
        for reply in replies:
            if len(attempt.replies) < len(attempt.tags):
                self._check_reply(attempt, reply)
            elif len(attempt.replies) == expected - 1:
                self._check_follow_up(attempt, reply)
            attempt.replies.append(reply)
        if close or len(attempt.replies) == expected:
            self._finish(connection)
            attempt.socket.close()

    def _check_reply(self, attempt: _Attempt, reply: Reply) -> None:
        tag = attempt.tags[len(attempt.replies)]
        about = f"{attempt.node.name} answers {tag.rstrip(b'.')!r} with {reply!r}"
        if reply == ABANDONED:
            self._counts["abandoned writes"] += 1
            if not attempt.hung_up:
                raise Violation("abandoned writes", f"{about}, but its client has not hung up")
        if not isinstance(reply, Failure):
            if tag not in self._model.effects:
                raise Violation("acknowledged writes", f"{about}; it is not in the log")
            if ABANDONED in attempt.replies:
                raise Violation("abandoned writes", f"{about}, but dropped the write before it")
        elif reply.code in ("CLUSTERDOWN", "OVERLOADED"):
            if tag in self._model.effects:
                raise Violation("definite refusal", f"{about}, but it happened")
            self._model.refused.add(tag)

    def _check_follow_up(self, attempt: _Attempt, reply: Reply) -> None:
        about = f"{attempt.node.name} answers {attempt.follow_up} with {reply!r}"
        if ABANDONED in attempt.replies:
            self._counts["dropped follow-ups"] += 1
            if not isinstance(reply, Failure) or reply.code == "UNCERTAIN":
                raise Violation("abandoned writes", f"{about}, but dropped a write before it")
        elif reply == ABANDONED and attempt.follow_up == [_PUBLISH]:
            raise Violation("abandoned writes", f"{about}, but dropped no write before it")

    def _finish(self, connection: int) -> None:
        attempt = self._open.pop(connection)
        self._counts["paused jobs"] += attempt.socket.was_paused
        if not attempt.resent:
            self._send_later([])
            if attempt.replies[: len(attempt.tags)] == [OK] * len(attempt.tags):
                self._acknowledged.append(attempt)

    def node_died(self, node: SimNode) -> None:
        """See `Replies`."""
        for connection, attempt in tuple(self._open.items()):
            if attempt.node is node:
                self._finish(connection)
        self._others.node_died(node)

    def _check_all_are_read(self) -> None:
        deadline_us = self._schedule.now_us + _DRAIN_US
        while unread := sum(attempt.socket.has_unread_input for attempt in self._open.values()):
            if self._schedule.now_us >= deadline_us:
                raise Violation("paused requests", f"{unread} jobs are still in their sockets")
            self._schedule.run_until(self._schedule.now_us + _DRAIN_US // 100)

    def check(self) -> None:
        """Count the acknowledged jobs and their duplicates, and check the order of those.

        Raises:
            Violation: An abandoned write was applied after its resend, or a request is never read.
        """
        self._check_all_are_read()
        effects = self._model.effects
        for resend in self._acknowledged:
            self._counts["acknowledged jobs"] += 1
            resent_at = effects[resend.tags[-1]][0]
            for attempt in resend.earlier:
                applied = [effects[tag][0] for tag in attempt.tags if tag in effects]
                self._counts["duplicate jobs"] += bool(applied)
                same_process = attempt.node is resend.node and attempt.start_count == resend.start_count
                is_uncertain = any(
                    isinstance(reply, Failure) and reply.code == "UNCERTAIN" for reply in attempt.replies
                )
                if same_process and not is_uncertain and max(applied, default=0) > resent_at:
                    raise Violation("abandoned writes", f"a job happened at {applied}, and its resend at {resent_at}")
