"""Sends the leader's commit index to the followers when no append has carried it.

Under load, each append carries the commit index for free. The leader therefore waits briefly before it sends a separate
message. A follower with a waiting client is notified at once instead, by the router.
"""

from typing import Final

from raftkv.node.replica.interfaces import Runtime
from raftkv.raft import Raft
from raftkv.raft.types import Index

NOTIFY_DELAY_MS: Final = 2
"""How long the leader waits for an append. There is a single timer, so an entry that commits while it runs may wait
twice as long."""


class CommitNotifier:
    """The commit notification timer of one node."""

    def __init__(self, raft: Raft, runtime: Runtime) -> None:
        self._raft = raft
        self._runtime = runtime
        self.pending: Index = 0
        """The commit index at the time the timer was set, or 0 if it is not set."""

    def schedule(self) -> None:
        """Set the timer if a follower has not been sent the current commit index."""
        committed = self._raft.committed
        self.pending = committed if self._raft.has_news(committed) else 0
        if self.pending:
            self._runtime.after(NOTIFY_DELAY_MS, self._on_timer)

    def _on_timer(self) -> None:
        if self._raft.has_news(self.pending):
            self.pending = 0
            self._raft.notify_commit()
            self._runtime.wake()
        else:  # an append carried it; entries committed since then get a full delay of their own
            self.schedule()
