"""`LoopBudget`: limits the slow local commands and permission checks of one loop iteration."""

from typing import Protocol

from raftkv.node.router.overload.limits import SLOW_COMMANDS_PER_ITERATION


class _Postponable(Protocol):
    def mark_dirty(self) -> None:
        """Have the next flush dispatch the connection's backlog."""


class LoopBudget:
    """Counts work on the event loop in slow commands, and remembers the connections that had to stop."""

    def __init__(self) -> None:
        self.left = SLOW_COMMANDS_PER_ITERATION
        """Nothing more is dispatched in this iteration once this is 0 or less."""
        self.postponed: dict[_Postponable, bool] = {}
        """The connections that the limit stopped, and whether each made progress first."""

    def resume_postponed(self) -> None:
        """Queue the stopped connections for the next iteration. Those that made no progress go first."""
        for connection in sorted(self.postponed, key=self.postponed.__getitem__):
            connection.mark_dirty()
        self.postponed.clear()
