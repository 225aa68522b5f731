"""The queue of clients that hold part of a memory budget and wait for more.

Half-read requests could fill their budget and wait for each other forever, and so could half-queued transactions. So
one client at a time has an *overdraft*: it may finish whatever the others hold.

Invariant: the overdraft goes to the oldest client that can use it, and passes on only when the memory that it took has
been released, or when it is revoked. So overdrafts do not add up.
"""

from collections.abc import Callable


class WaitingQueue[Client, State]:
    """The waiting clients of one budget."""

    def __init__(self) -> None:
        self.clients: dict[Client, State] = {}
        """Oldest first, each with what the budget knows about it. A client joins by being added here."""
        self.overdraft: Client | None = None
        self._still_holds: Callable[[], bool] | None = None

    def grant(self, can_use: Callable[[Client], bool] = lambda client: True) -> Client | None:
        """If the overdraft is free, give it to the oldest client that `can_use` it, and return that client."""
        if self.overdraft is not None or (self._still_holds is not None and self._still_holds()):
            return None
        self._still_holds = None
        self.overdraft = next(filter(can_use, self.clients), None)
        return self.overdraft

    def revoke(self) -> None:
        """Free the overdraft. Its client keeps its place."""
        self.overdraft = None

    def leave(self, client: Client, still_holds: Callable[[], bool] | None = None) -> None:
        """Remove `client`, if it waits. Its overdraft, if any, passes on once it no longer `still_holds` the memory."""
        self.clients.pop(client, None)
        if client is self.overdraft:
            self.overdraft, self._still_holds = None, still_holds
