"""Sends published messages to the other nodes, and detects when this node may have missed some of theirs.

Messages are never stored or resent. Instead the node closes its subscribers after a gap, so a subscriber has the same
guarantee as with Redis: while its connection lasts, it has missed nothing.

Each router process has a random *origin* and numbers its messages from 1. A *marker* carries the latest number without
a message, and the latest numbers that the sender has received from other origins. It is sent on a new connection, after
a dropped message, and at most once a second while those other numbers change. A node may have missed messages when:

- a message or marker has a higher number than expected: a connection broke, or the sender's queue was full;
- a marker reports more messages than arrived here from an origin that is not connected here: a partial partition;
- a connection breaks after silence: the peer may be alive and publishing. If it returns as a new process, that counts
  as another gap, because the old process can no longer report what it published. A connection that ends without silence
  means that the process ended, or is checked when it returns;
- too few nodes are connected for a majority. This repeats while the others may be alive, so that subscribers move to
  another node.

The numbers cover all channels together, so a gap affects every subscriber.
"""

from collections import deque
from collections.abc import Callable, Collection
from typing import Final

from raftkv.codec.peer_messages import MARKER_CHANNEL, MAX_MARKER_ORIGINS, Publish
from raftkv.raft.types import Index, NodeId

SILENCE_MS: Final = 3_000
"""A peer is silent if it has not reported its health for this long. It reports once a second, and TCP gives up after 5
seconds."""

MARKER_INTERVAL_MS: Final = 1_000

_LONGEST_TICK_MS: Final = 500
"""A longer interval between ticks is a pause of this node, not silence of the others."""

_MAX_ORIGINS: Final = 4 * MAX_MARKER_ORIGINS


class _Peer:
    """Another node. Times are on the clock of `Broadcast`, which excludes this node's pauses."""

    def __init__(self) -> None:
        self.origin = 0
        """The origin on the current connection; 0 while unknown."""
        self.origins: deque[int] = deque(maxlen=2)
        """The origins of its last two processes."""
        self.heard_ms: int | None = None
        self.lost_silently = False
        self.needs_marker = False


class Broadcast:
    """Numbers and sends this node's messages, and checks the numbers of its peers.

    Args:
        origin: a random positive number that identifies this process.
        send: sends a message to a peer; returns False if it certainly was not sent.
        on_gap: called with the reason when messages may have been missed, before any later message is delivered.
        timeout_ms: how long the node may be without connections to a majority.
    """

    def __init__(
        self,
        origin: int,
        send: Callable[[NodeId, object], bool],
        on_gap: Callable[[str], None],
        timeout_ms: int,
    ) -> None:
        self._origin = origin
        self._send = send
        self._on_gap = on_gap
        self._timeout_ms = timeout_ms
        self._number = 0
        self._peers: dict[NodeId, _Peer] = {}
        self._connected: dict[NodeId, _Peer] = {}
        self._members: Collection[NodeId] = ()
        self._received: dict[int, int] = {}
        """By origin, the latest number that arrived or was accounted for as a gap."""
        self._reported: dict[int, int] = {}
        """By origin, a higher number that another node has received."""
        self._has_news = False
        self._clock_ms = 0
        self._ticked_ms: int | None = None
        self._marked_ms = 0
        self._majority_ms = 0
        """When a majority was last connected, or its absence was last reported."""
        self._minority_reported = False
        self.dropped = 0
        """Messages published here that were not sent to a node, once for each such node."""
        self.missed = 0
        """Messages published elsewhere that are known not to have arrived here."""

    def publish(self, channel: bytes, message: bytes, shard: bool, applied: Index = 0) -> None:
        """Send a message to every connected node, which delivers it after the entry `applied`."""
        self._number += 1
        frame = Publish(channel, message, shard, self._origin, self._number, applied=applied)
        for node, peer in self._connected.items():
            if not self._send(node, frame):
                self.dropped += 1
                peer.needs_marker = True
        for node in self._members:
            self.dropped += node not in self._connected

    def received(self, node: NodeId, frame: Publish) -> bool:
        """Check a frame from `node` for a gap before it. Return True for a message to deliver, False for a marker."""
        peer = self._peers.get(node) or self._peers.setdefault(node, _Peer())
        if frame.origin != peer.origin:
            self._meet(node, peer, frame.origin)
        if frame.seen is None:
            self._advance(frame.origin, frame.number - 1, f"messages from {node} were lost")
            self._received[frame.origin] = frame.number
            self._has_news = True
            return True
        self._advance(frame.origin, frame.number, f"messages from {node} were lost")
        for origin, number in frame.seen:
            if origin != self._origin and number > max(self._received.get(origin, 0), self._reported.get(origin, 0)):
                self._reported[origin] = number
        return False

    def _meet(self, node: NodeId, peer: _Peer, origin: int) -> None:
        """Handle the first frame on a connection."""
        if origin not in peer.origins:
            peer.origins.append(origin)
            if peer.lost_silently:
                self._on_gap(f"{node} restarted while it was unreachable")
        peer.origin, peer.lost_silently = origin, False

    def _advance(self, origin: int, number: int, reason: str) -> None:
        """Report a gap unless the messages of `origin` up to `number` have arrived."""
        gap = number - self._received.get(origin, 0)
        if gap > 0:
            if origin in self._received:  # otherwise they may be from before this process started
                self.missed += gap
            self._on_gap(reason)
        if gap >= 0:
            self._received[origin] = number

    # Connections.

    def peer_connected(self, node: NodeId) -> None:
        """Send messages to `node` from now on, beginning with a marker."""
        peer = self._peers.setdefault(node, _Peer())
        self._connected = dict(sorted({**self._connected, node: peer}.items()))
        peer.origin, peer.heard_ms, peer.needs_marker = 0, None, True

    def peer_heard(self, node: NodeId) -> None:
        """Note that `node` has reported its health."""
        if node in self._connected:
            self._connected[node].heard_ms = self._clock_ms

    def is_responsive(self, node: NodeId) -> bool:
        """Return whether `node` is connected, has ever sent a marker, and is not silent."""
        peer = self._connected.get(node)
        if peer is None or not peer.origins:
            return False
        return peer.heard_ms is None or self._clock_ms - peer.heard_ms < SILENCE_MS

    def peer_disconnected(self, node: NodeId) -> None:
        """Handle the loss of the connection to `node`."""
        peer = self._connected.pop(node, None)
        if peer is not None and peer.heard_ms is not None and self._clock_ms - peer.heard_ms >= SILENCE_MS:
            peer.lost_silently = True
            self._on_gap(f"{node} became unreachable")

    # Time.

    def tick(self, now_ms: int, members: Collection[NodeId], majority: int) -> None:
        """Send markers and look for gaps. `members` are the other members; `majority` nodes are a quorum."""
        self._clock_ms += 0 if self._ticked_ms is None else min(now_ms - self._ticked_ms, _LONGEST_TICK_MS)
        self._ticked_ms, self._members = now_ms, members
        self._send_markers()
        if self._reported:
            self._check_reports()
        self._check_majority(majority)
        while len(self._received) > _MAX_ORIGINS:
            live = {origin for peer in self._connected.values() for origin in peer.origins}
            del self._received[min(self._received, key=live.__contains__)]

    def _send_markers(self) -> None:
        if self._has_news and self._clock_ms - self._marked_ms >= MARKER_INTERVAL_MS:
            self._has_news, self._marked_ms = False, self._clock_ms
            for peer in self._connected.values():
                peer.needs_marker = True
        for node, peer in self._connected.items():
            if peer.needs_marker:
                origins = [
                    origin
                    for member in self._members
                    if member in self._peers
                    for origin in self._peers[member].origins
                ]
                seen = tuple((origin, self._received[origin]) for origin in origins if self._received.get(origin))
                marker = Publish(MARKER_CHANNEL, b"", True, self._origin, self._number, seen[:MAX_MARKER_ORIGINS])
                peer.needs_marker = not self._send(node, marker)

    def _check_reports(self) -> None:
        """Check the numbers that peers have reported. Only a connected origin's messages can still arrive."""
        live = {peer.origin for peer in self._connected.values()}
        for origin, number in list(self._reported.items()):
            if origin not in live or number <= self._received.get(origin, 0):
                del self._reported[origin]
                self._advance(
                    origin, number, "other nodes have received messages from a node that is not connected to this one"
                )

    def _check_majority(self, majority: int) -> None:
        if len(self._connected) + 1 >= majority:
            self._majority_ms, self._minority_reported = self._clock_ms, False
        elif self._clock_ms - self._majority_ms >= self._timeout_ms:
            self._majority_ms = self._clock_ms
            may_be_alive = any(node not in self._peers or self._peers[node].lost_silently for node in self._members)
            if may_be_alive or not self._minority_reported:
                self._minority_reported = True
                self._on_gap("this node is cut off from the majority")
