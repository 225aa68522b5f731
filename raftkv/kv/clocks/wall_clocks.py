"""One node's estimates of the wall clocks of all nodes, and what the voters among them agree on.

Every clock is kept as a *base*: its reading minus this node's monotonic clock. A base is constant while the clock is
steady.

A report arrives later than it was made, so it makes the sender's clock look slow. To keep a delayed report from looking
like a step, the sender reports its wall clock relative to its own monotonic clock, which shows every step exactly. Only
the difference between the two monotonic clocks is estimated, from the least delayed of the recent reports.

No clock is read here: all readings are arguments.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Annotated, Final

from msgspec import Meta, Struct

FILTER_MS: Final = 2_000
"""How long reports must keep arriving later than expected before the estimate follows them."""

_JITTER_MS: Final = 5
"""This node's two clocks are not read at the same instant. A smaller change of their difference is ignored."""

_Ms = Annotated[int, Meta(ge=-(1 << 60), le=1 << 60)]


class ClockReport(Struct, frozen=True, array_like=True):
    """The sender's clocks, as part of its `Health`.

    Its wall clock shows `mono_ms + wall_base_ms`. The log clock, as the leader of `term` runs it, shows `mono_ms +
    log_base_ms`; `term` is 0 if the sender has not learned that clock since it started. `first_hand` means that the
    sender is or was that leader.
    """

    mono_ms: _Ms
    wall_base_ms: _Ms
    term: _Ms = 0
    log_base_ms: _Ms = 0
    first_hand: bool = False


class _Peer:
    """Estimates `lead_ms`: by how much a peer's monotonic clock is ahead of this node's."""

    __slots__ = ("_best_late_ms", "_late_since_ms", "lead_ms", "mono_ms")

    def __init__(self, peer_mono_ms: int, mono_ms: int) -> None:
        self.mono_ms = peer_mono_ms
        self.lead_ms = self._best_late_ms = peer_mono_ms - mono_ms
        self._late_since_ms: int | None = None

    def sample(self, peer_mono_ms: int, mono_ms: int) -> None:
        self.mono_ms = peer_mono_ms
        lead_ms = peer_mono_ms - mono_ms
        if lead_ms >= self.lead_ms:
            self.lead_ms, self._late_since_ms = lead_ms, None
        elif self._late_since_ms is None:
            self._best_late_ms, self._late_since_ms = lead_ms, mono_ms
        else:
            self._best_late_ms = max(self._best_late_ms, lead_ms)
            if mono_ms - self._late_since_ms >= FILTER_MS:
                self.lead_ms, self._late_since_ms = self._best_late_ms, None


class WallClocks:
    """The wall clocks that `node` knows, its own included."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._bases: dict[str, int] = {}
        self._peers: dict[str, _Peer] = {}
        self.get_voters: Callable[[], Collection[str]] = lambda: (node,)

    @property
    def voters(self) -> Collection[str]:
        """The nodes whose clocks count."""
        return self.get_voters()

    @property
    def own_base_ms(self) -> int | None:
        """The base of this node's wall clock; None before the first reading."""
        return self._bases.get(self._node)

    def observe_own(self, wall_ms: int, mono_ms: int) -> int:
        """Record a reading of this node's clocks. Returns by how much the wall clock has stepped since the previous
        one."""
        base_ms = wall_ms - mono_ms
        step_ms = base_ms - self._bases.setdefault(self._node, base_ms)
        if -_JITTER_MS <= step_ms <= _JITTER_MS:
            return 0
        self._bases[self._node] = base_ms
        return step_ms

    def observe_peer(self, node: str, report: ClockReport, mono_ms: int) -> int:
        """Record a report that arrived at `mono_ms`. Returns by how much the sender's monotonic clock is ahead of this
        node's."""
        peer = self._peers.get(node)
        if peer is None or report.mono_ms < peer.mono_ms:  # its machine has restarted
            peer = self._peers[node] = _Peer(report.mono_ms, mono_ms)
        else:
            peer.sample(report.mono_ms, mono_ms)
        self._bases[node] = report.wall_base_ms + peer.lead_ms
        return peer.lead_ms

    def forget(self, node: str) -> None:
        """The connection to `node` broke: its clock may step unnoticed, so it no longer counts."""
        self._bases.pop(node, None)
        self._peers.pop(node, None)

    def voter_bases(self) -> dict[str, int]:
        """The base of each voter whose clock is known."""
        return {node: self._bases[node] for node in self.voters if node in self._bases}

    def median_range(self, values: Iterable[int]) -> tuple[int, int] | None:
        """The range in which the median over all voters lies, given one value for each known voter; None without a
        majority.

        A majority is at or above the lower end, and a majority is at or below the upper end. So a minority of wrong
        clocks can widen the range, but cannot move it away from the correct ones.
        """
        ordered = sorted(values)
        majority = len(self.voters) // 2 + 1
        return (ordered[-majority], ordered[majority - 1]) if len(ordered) >= majority else None

    def distance_ms(self, base_ms: int) -> int:
        """Return the correction that makes a clock with this base agree with the voters' majority.

        It is 0 if the clock agrees already, or no majority is known.
        """
        bounds = self.median_range(self.voter_bases().values())
        return 0 if bounds is None else min(max(base_ms, bounds[0]), bounds[1]) - base_ms
