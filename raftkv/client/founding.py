"""Keeps a client away from a second cluster that was founded with the same settings, and so has the same cluster ID.

A node's HELLO reply names the founding of its data, and its epoch. The founding is empty while the node has no data
yet. A Redis server names neither, and is not checked.

An ephemeral cluster is founded again whenever all its nodes restart. A client follows it, and what holds one of its
numbers, such as a lease or a watch, compares `KnownFounding.id`.
"""

from typing import Final

NO_DATA_YET: Final = "it does not have the cluster's data yet"


class KnownFounding:
    """The founding that a client belongs to: the first one that a node has reported."""

    def __init__(self) -> None:
        self._founding = b""
        self._epoch = -1

    @property
    def id(self) -> bytes:
        """The founding of the nodes that the client uses, or empty if it is unknown."""
        return self._founding

    @property
    def epoch(self) -> int:
        """The latest epoch that a node has reported, which a restore raises; -1 if it is unknown."""
        return self._epoch

    def follow(self, founding: bytes) -> str | None:
        """Adopt the founding of an ephemeral node. Return the reason to reject the node, or None."""
        if self._founding and not founding:
            return NO_DATA_YET
        self._founding, self._epoch = founding, 0
        return None

    @property
    def is_pending(self) -> bool:
        """Whether the nodes had no founding ID yet when they were last asked."""
        return self._epoch >= 0 and not self._founding

    def objection(self, founding: object, epoch: object) -> str | None:
        """Check these fields of a HELLO reply. Return the reason to reject the node, or None.

        A later epoch is accepted with any founding, because an operator may have restored a backup that has none.
        """
        if not isinstance(founding, bytes) or not isinstance(epoch, int):
            return None
        if epoch > self._epoch or (epoch == self._epoch and not self._founding):
            self._founding, self._epoch = founding, epoch
        if not self._founding or founding == self._founding:
            return None
        if not founding:
            return NO_DATA_YET
        return (
            "it is a node of a cluster that was created again with the same settings, and has other data: check that "
            "the nodes run on their volumes, or create a new client"
        )
