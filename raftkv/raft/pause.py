"""Announced pauses: keep the adaptive election timeout from mistaking a very large write for a failed leader.

The announcement is a heartbeat of round 0 with commit index 0. A leader has no other use for that message.
Only liveness depends on it.
"""

from raftkv.raft.messages import Heartbeat
from raftkv.raft.node import Raft


def expect_pause(raft: Raft, *, announce: bool = True) -> None:
    """Make `raft` use the fixed election timeout for a while. With `announce`, a leader also warns its followers."""
    if raft.adaptive is not None:
        raft.adaptive.expect_pause(raft.ticks)
    if announce:
        for peer in raft.progress():
            raft.send(Heartbeat(raft.node, peer, raft.term, raft.incarnation, 0, 0))
