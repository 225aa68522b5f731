"""The batteries: pysyncobj's own, but for one method that does not do the same everywhere there, and one that always raises. Programs
import them from here or from the package, as they did from `pysyncobj.batteries`."""

from __future__ import annotations

from typing import Any

from pysyncobj import batteries, replicated
from pysyncobj.batteries import ReplCounter, ReplDict, ReplLockManager, ReplPriorityQueue, ReplQueue

from raftkv.objects.machine.state_diff import comparable
from raftkv.objects.syncobj.signed_pickle import pickled

__all__ = ["ReplCounter", "ReplDict", "ReplList", "ReplLockManager", "ReplPriorityQueue", "ReplQueue", "ReplSet"]


class ReplList(batteries.ReplList):  # type: ignore[misc]  # pysyncobj has no types
    """A list. PySyncObj's own gives away no item unless it is told at which position."""

    @replicated  # type: ignore[untyped-decorator]
    def pop(self, position: int | None = None) -> Any:
        """Take the item at `position` out and return it; the last, if none is named.

        Raises:
            IndexError: there is none.
        """
        return self.rawData().pop(-1 if position is None else position)


class ReplSet(batteries.ReplSet):  # type: ignore[misc]  # pysyncobj has no types
    """A set. Python's own gives away the member that comes first in its table, which is another one in each process; then the processes
    would have different sets from there on."""

    @replicated  # type: ignore[untyped-decorator]
    def pop(self) -> Any:
        """Take a member out and return it: the first by what it holds. That looks at all of them.

        Raises:
            KeyError: there is none.
        """
        members: set[Any] = self.rawData()
        if not members:
            raise KeyError("pop from an empty set")
        first = min(members, key=_spelled)
        members.remove(first)
        return first


def _spelled(member: object) -> bytes:
    try:
        return b"0" + comparable(member)
    except (TypeError, OverflowError):
        return b"1" + pickled(member, 2)  # which any Python writes in the same way
