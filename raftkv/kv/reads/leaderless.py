"""Expiry for the local reads of a node without a leader.

Entries delete what has expired, and such a node receives none. It goes on answering local reads from a state that may
be hours old, so those reads hide what has expired by the node's own estimate of the log clock. That changes no row, and
is not a machine rule.
"""

from raftkv.kv.batch import WallOffsets
from raftkv.kv.clocks.wall_clocks import ClockReport
from raftkv.kv.command import Read
from raftkv.kv.replies import Reply
from raftkv.kv.state.keyspace import Keyspace


def estimated_clock_ms(own: ClockReport | None, node: str, recorded: WallOffsets) -> int:
    """Return the log clock according to the `own` clocks of `node`, or 0 if it has not read them yet.

    It continues the last leader's clock. A node that has met no leader since it started has only its wall clock.
    """
    if own is None:
        return 0
    return own.mono_ms + (own.log_base_ms if own.term else own.wall_base_ms - recorded.of(node))


class WithoutExpired(Read, frozen=True, array_like=True, gc=False):
    """Replies as `command` would if what expires before `clock_ms` had been deleted. It is never logged."""

    command: Read
    clock_ms: int

    @property
    def slow(self) -> bool:  # type: ignore[override]
        return self.command.slow

    def read(self, keys: Keyspace) -> Reply:
        keys.clock_ms = max(keys.clock_ms, self.clock_ms)
        keys.now_ms = max(keys.now_ms, self.clock_ms)
        return self.command.read(keys)
