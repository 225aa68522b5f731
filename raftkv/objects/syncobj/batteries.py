"""The replacement for `pysyncobj.batteries`.

These are PySyncObj's own containers with two fixes: `ReplSet.pop` is deterministic, and `ReplList.pop` works without an
argument.
"""

from typing import Any

from pysyncobj import SyncObjConsumer, batteries
from pysyncobj.batteries import ReplCounter, ReplDict, ReplLockManager, ReplPriorityQueue, ReplQueue

from raftkv.objects.machine.state_diff import comparable
from raftkv.objects.syncobj.calls import replicated
from raftkv.objects.syncobj.signed_pickle import pickled

__all__ = [
    "ReplCounter",
    "ReplDict",
    "ReplList",
    "ReplLockManager",
    "ReplPriorityQueue",
    "ReplQueue",
    "ReplSet",
    "SyncObjConsumer",
    "replicated",
]


def __getattr__(name: str) -> Any:
    """Provide the other names of PySyncObj's module."""
    return getattr(batteries, name)


class ReplList(batteries.ReplList):  # type: ignore[misc]  # pysyncobj has no types
    """A replicated list. Unlike PySyncObj's, its `pop` works without a position."""

    @batteries.replicated  # type: ignore[untyped-decorator]
    def pop(self, position: int | None = None) -> Any:
        """Remove and return the item at `position`, by default the last.

        Raises:
            IndexError: The list is empty or `position` is out of range.
        """
        return self.rawData().pop(-1 if position is None else position)


class ReplSet(batteries.ReplSet):  # type: ignore[misc]  # pysyncobj has no types
    """A replicated set with a deterministic `pop`.

    The built-in `set.pop` follows hash table order, which differs between processes, so replicas would diverge.
    """

    @batteries.replicated  # type: ignore[untyped-decorator]
    def pop(self) -> Any:
        """Remove and return the member with the smallest encoding. This takes time linear in the size of the set.

        Raises:
            KeyError: The set is empty.
        """
        members: set[Any] = self.rawData()
        if not members:
            raise KeyError("pop from an empty set")
        first = min(members, key=_canonical)
        members.remove(first)
        return first


def _canonical(member: object) -> bytes:
    try:
        return b"0" + comparable(member)
    except TypeError, OverflowError:
        return b"1" + pickled(member, 2)  # protocol 2 is the same in every Python version
