"""Exchanges subscriber counts between nodes, so that PUBLISH and PUBSUB count the whole cluster without asking a peer.

Each node reports its number of subscribers for each name that has changed. A peer has one report in flight, and changes
that occur meanwhile are merged into the next. Reports are numbered: a peer that sees a gap asks for all counts again,
and an empty report each second reveals such a gap.

Invariants:

- A publisher never waits. The confirmation of a SUBSCRIBE or UNSUBSCRIBE waits instead, until the peers have
  acknowledged the change. So every node counts a confirmed subscription.
- A peer that takes longer than `CONFIRM_MS` delays no further confirmation until it answers again.
- The subscribers of a disconnected or silent peer are not counted, nor are those of a release that sends no reports.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Mapping, Sequence, Sized
from typing import Final

from msgspec import Struct

from raftkv.codec.peer_messages import MARKER_CHANNEL, Namespace, Publish, SubscriberReport
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.replies import Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.pubsub.broadcast import Broadcast
from raftkv.raft.types import NodeId

CONFIRM_MS: Final = 1_000
"""The longest that a confirmation waits for a peer."""

KEEPALIVE_MS: Final = 1_000

_REPORT_BYTES: Final = 32 << 10
"""The size at which a report is full. The receiver compiles its patterns in one loop iteration."""
_ENTRY_BYTES: Final = 16

_SPARE_NAMES: Final = 1_000
"""A peer starts over when its unsent changes outnumber the subscribed names by this many, which bounds their memory."""

_NEVER: Final = 1 << 62

_Name = tuple[Namespace, bytes]


class PeerSubscribers:
    """The subscriber counts that one peer has reported. Other threads may read them."""

    def __init__(self) -> None:
        self.counts: dict[Namespace, dict[bytes, int]] = {namespace: {} for namespace in Namespace}
        self.patterns: dict[bytes, Pattern] = {}
        self.pattern_bytes = 0
        self.number = 0
        """The number of the last report."""

    def update(self, report: SubscriberReport) -> None:
        """Apply the peer's next report."""
        self.number = report.number
        for namespace, name, count in report.counts:
            counts = self.counts[namespace]
            if namespace is Namespace.PATTERN and bool(count) != (name in counts):
                self.pattern_bytes += len(name) if count else -len(name)
                if count:
                    self.patterns[name] = Pattern(name)
                else:
                    del self.patterns[name]
            if count:
                counts[name] = count
            else:
                counts.pop(name, None)


class _Feed:
    """What one peer has yet to learn. Changes are identified by their sequence numbers on this node."""

    def __init__(self) -> None:
        self.unsent: OrderedDict[_Name, int] = OrderedDict()
        """The names whose counts have changed, each with its first unsent change, oldest first."""
        self.starts_over = True
        self.number = 0
        """The number of the last report sent, or 0 if there was none."""
        self.awaited = 0
        """The number of the last report other than a keepalive."""
        self.sent_ms = 0
        self.in_flight: int | None = None
        """The oldest change in the unacknowledged report, if there is one."""
        self.overdue = False

    @property
    def oldest(self) -> int:
        """The oldest change that the peer has not acknowledged."""
        return next(iter(self.unsent.values()), _NEVER) if self.in_flight is None else self.in_flight


class _Confirmation(Struct):
    connection: Connection
    ticket: int
    reply: Reply
    change: int
    deadline_ms: int


class SubscriberExchange:
    """Reports this node's subscribers to its peers, and holds theirs.

    Args:
        local: this node's subscribers, by namespace and name.
        send: sends a message to a peer; returns False if it certainly was not sent.
        broadcast: knows which peers are responsive.
    """

    def __init__(
        self,
        local: Mapping[Namespace, Mapping[bytes, Sized]],
        send: Callable[[NodeId, object], bool],
        broadcast: Broadcast,
    ) -> None:
        self._local = local
        self._send = send
        self._broadcast = broadcast
        self._feeds: dict[NodeId, _Feed] = {}
        self._peers: dict[NodeId, PeerSubscribers] = {}
        self._waiting: deque[_Confirmation] = deque()
        self._change = 0
        self._now_ms = 0

    def remote(self) -> list[PeerSubscribers]:
        """Return the subscribers of the responsive peers. Another thread may call this."""
        return [peer for node, peer in self._peers.copy().items() if self._broadcast.is_responsive(node)]

    # Reporting.

    def changed(self, namespace: Namespace, name: bytes) -> None:
        """Note that the number of this node's subscribers to `name` has changed. `flush` reports it."""
        self._change += 1
        for feed in self._feeds.values():
            feed.unsent.setdefault((namespace, name), self._change)

    def flush(self) -> None:
        """Send the changes to the peers that have no report in flight."""
        most = sum(map(len, self._local.values())) + _SPARE_NAMES
        for node, feed in self._feeds.items():
            if len(feed.unsent) > 2 * most:
                self._start_over(feed)
            if feed.in_flight is None and (feed.unsent or (feed.starts_over and feed.number)):
                self._report(node, feed)

    def _start_over(self, feed: _Feed) -> None:
        feed.starts_over = True
        feed.unsent = OrderedDict(((namespace, name), 0) for namespace, names in self._local.items() for name in names)

    def _report(self, node: NodeId, feed: _Feed) -> None:
        counts, size = [], 0
        for namespace, name in feed.unsent:
            counts.append((namespace, name, len(self._local[namespace].get(name, ()))))
            size += len(name) + _ENTRY_BYTES
            if size >= _REPORT_BYTES:
                break
        if self._send_next(node, feed, counts, feed.starts_over):
            feed.in_flight, feed.starts_over = 0 if feed.starts_over else feed.oldest, False
            feed.awaited = feed.number
            for namespace, name, _ in counts:
                del feed.unsent[namespace, name]

    def _send_next(
        self, node: NodeId, feed: _Feed, counts: Sequence[tuple[Namespace, bytes, int]], first: bool
    ) -> bool:
        report = SubscriberReport(feed.number + 1, first, tuple(counts))
        sent = self._send(node, Publish(MARKER_CHANNEL, b"", True, report=report))
        if sent:
            feed.number, feed.sent_ms = report.number, self._now_ms
        return sent

    # Confirmations.

    def confirm(self, connection: Connection, reply: Reply, now_ms: int) -> None:
        """Answer a connection's SUBSCRIBE or UNSUBSCRIBE with `reply`, once the peers know of it."""
        if self._oldest_awaited() > self._change:
            connection.reply(reply)
        else:
            connection.order.confirmation_delayed()
            ticket = connection.reserve(1)
            self._waiting.append(_Confirmation(connection, ticket, reply, self._change, now_ms + CONFIRM_MS))

    def _oldest_awaited(self) -> int:
        feeds = self._feeds.items()
        awaited = (feed.oldest for node, feed in feeds if not feed.overdue and self._broadcast.is_responsive(node))
        return min(awaited, default=_NEVER)

    def _release(self) -> None:
        oldest = self._oldest_awaited()
        while self._waiting and (self._waiting[0].change < oldest or self._waiting[0].deadline_ms <= self._now_ms):
            waiting = self._waiting.popleft()
            waiting.connection.order.confirmation_released()
            waiting.connection.reads_answered(waiting.ticket, [waiting.reply])

    # Peers and time.

    def received(self, node: NodeId, frame: Publish) -> None:
        """Handle a peer's report or acknowledgement."""
        if frame.report is not None:
            self._acknowledge(node, self._apply(node, frame.report))
        feed = self._feeds.get(node)
        if feed is None or frame.acknowledged is None or 0 < frame.acknowledged < feed.awaited:
            return
        if frame.acknowledged == 0:
            self._start_over(feed)
        feed.in_flight, feed.overdue = None, False
        self.flush()
        self._release()

    def _apply(self, node: NodeId, report: SubscriberReport) -> int:
        """Apply a report and return its number, or return 0 if an earlier one is missing."""
        if report.first:
            self._peers[node] = PeerSubscribers()
        elif node not in self._peers or report.number != self._peers[node].number + 1:
            return 0
        self._peers[node].update(report)
        return report.number

    def _acknowledge(self, node: NodeId, number: int) -> None:
        self._send(node, Publish(MARKER_CHANNEL, b"", True, acknowledged=number))

    def peer_connected(self, node: NodeId) -> None:
        """Report all counts to `node`. Any that it has reported may be from an earlier connection."""
        if self._peers.pop(node, None) is not None:
            self._acknowledge(node, 0)
        self._feeds[node] = _Feed()
        self._start_over(self._feeds[node])
        self.flush()

    def peer_disconnected(self, node: NodeId) -> None:
        """Forget the subscribers of `node`, and stop waiting for it."""
        self._peers.pop(node, None)
        self._feeds.pop(node, None)
        self._release()

    def tick(self, now_ms: int) -> None:
        """Retry the reports that could not be sent, send keepalives, and release the confirmations that are overdue."""
        self._now_ms = now_ms
        if not self._change:
            return
        self.flush()
        overdue = self._waiting[0].change if self._waiting and self._waiting[0].deadline_ms <= now_ms else -1
        for node, feed in self._feeds.items():
            feed.overdue = feed.overdue or feed.oldest <= overdue
            needs_keepalive = feed.number and (feed.in_flight is not None or any(self._local.values()))
            if needs_keepalive and now_ms - feed.sent_ms >= KEEPALIVE_MS and self._broadcast.is_responsive(node):
                self._send_next(node, feed, (), False)
        if self._waiting:
            self._release()
