"""The leader's replication state and flow control for one peer.

A peer is in one of three states:

- PROBE: the point where the logs match is unknown. The leader sends one append and waits for a reply to it or to a
  heartbeat. A large probe is repeated without its entries.
- REPLICATE: the logs match. Appends are pipelined, up to a limit on messages and bytes in flight.
- SNAPSHOT: the peer needs entries that have been compacted. No appends are sent until the snapshot transfer ends.

`next` is always above `match`. `match` never decreases, except when the peer has or may have lost entries (`reset`).
"""

from collections import deque
from typing import Final

from raftkv.raft.ready import PeerProgress, PeerState
from raftkv.raft.types import Incarnation, Index

PROBE: Final = PeerState.PROBE
REPLICATE: Final = PeerState.REPLICATE
SNAPSHOT: Final = PeerState.SNAPSHOT
"""Module-level aliases, because looking up an enum member costs several times as much as comparing it."""

REPEATED_PROBE_BYTES: Final = 1024
"""The largest probe that is repeated with its entries.

Heartbeats overtake appends, so a heartbeat reply does not prove that the probe was lost; on a slow link it may still be
in transit. An empty append is delivered after it and yields the same information.
"""


class Progress:
    """The leader's state for one peer in one term.

    `commit_sent` is the last commit index sent to the peer. `awaited` is the index whose commit the peer should be
    notified of without waiting for the next append.
    """

    __slots__ = (
        "_inflight",
        "_inflight_bytes",
        "_large_probe",
        "awaited",
        "commit_sent",
        "counts",
        "incarnation",
        "match",
        "next",
        "probe_sent",
        "recently_active",
        "round",
        "state",
    )

    def __init__(self, next_index: Index) -> None:
        self.match: Index = 0
        self.next: Index = next_index
        self.state: PeerState = PROBE
        self.probe_sent = False
        self.recently_active = False
        self.counts = True
        self.incarnation: Incarnation = 0
        self.round = 0
        self.commit_sent: Index = 0
        self.awaited: Index = 0
        self._inflight: deque[tuple[Index, int]] = deque()
        self._inflight_bytes = 0
        self._large_probe: Index = 0  # the first index of the latest large probe

    @property
    def probes_without_entries(self) -> bool:
        """Whether the next append must be empty, because a large probe with the same entries may still be in
        transit."""
        return self._large_probe == self.next

    def may_send(self, max_messages: int, max_bytes: int) -> bool:
        """Return whether flow control allows another append."""
        if self.state is REPLICATE:
            return len(self._inflight) < max_messages and self._inflight_bytes < max_bytes
        return self.state is PROBE and not self.probe_sent

    def sent(self, last: Index, size: int, commit: Index) -> None:
        """Record that an append was sent that ends at index `last` and carries `size` payload bytes."""
        self.commit_sent = commit
        if self.state is REPLICATE:
            if last >= self.next:
                self.next = last + 1
                self._inflight.append((last, size))
                self._inflight_bytes += size
        else:
            self.probe_sent = True
            if size > REPEATED_PROBE_BYTES:
                self._large_probe = self.next

    def needs_commit_notice(self, committed: Index) -> bool:
        """Return whether to send the commit index in a message of its own, because the peer awaits an entry that it
        has."""
        last_sent = self.commit_sent
        return last_sent < self.awaited and last_sent < committed and last_sent < self.match and self.state is REPLICATE

    def acknowledged(self, index: Index) -> bool:
        """Record that the peer holds everything up to `index`. Return whether `match` advanced."""
        while self._inflight and self._inflight[0][0] <= index:
            self._inflight_bytes -= self._inflight.popleft()[1]
        self.probe_sent = False
        self.next = max(self.next, index + 1)
        if index <= self.match:
            return False
        self.match = index
        return True

    def rejected(self, rejected: Index, match_hint: Index) -> bool:
        """Record that the peer lacks the entry at `rejected`, and that the logs may match at `match_hint`.

        Returns False, and changes nothing, if the rejection is stale.
        """
        if self.state is REPLICATE:
            if rejected <= self.match:
                return False
            self.probe(self.match + 1)
            return True
        if self.state is SNAPSHOT or rejected != self.next - 1 or rejected <= self.match:
            return False
        self.next = max(self.match + 1, min(rejected, match_hint + 1))
        self.probe_sent = False
        return True

    def alive(self) -> None:
        """Record a heartbeat reply, after which a lost probe may be sent again."""
        self.probe_sent = False

    def probe(self, next_index: Index) -> None:
        """Enter PROBE and search for the match point again, starting at `next_index`."""
        self.state = PROBE
        self.next = max(next_index, self.match + 1)
        self.probe_sent = False
        self._clear()

    def replicate(self) -> None:
        """Enter REPLICATE and pipeline from `match`."""
        self.state = REPLICATE
        self.next = self.match + 1
        self.probe_sent = False
        self._clear()

    def snapshot(self) -> None:
        """Enter SNAPSHOT."""
        self.state = SNAPSHOT
        self.probe_sent = False
        self._clear()

    def snapshot_finished(self, index: Index) -> None:
        """Return to PROBE after a snapshot transfer that brought the peer to at least `index` (0 if it failed).

        The next append waits for the peer's acknowledgement or for a heartbeat reply.
        """
        self.probe(max(self.match, index) + 1)
        self.probe_sent = True

    def reset(self, last: Index) -> None:
        """Discard all earlier acknowledgements: the peer is a new incarnation, or may have lost the end of its log."""
        self.match = 0
        self.round = 0
        self.probe(last + 1)

    def _clear(self) -> None:
        self._large_probe = 0
        self._inflight.clear()
        self._inflight_bytes = 0

    def view(self) -> PeerProgress:
        """Return an immutable copy for callers outside the core."""
        return PeerProgress(self.match, self.next, self.state, self.recently_active, self.counts, self.incarnation)
