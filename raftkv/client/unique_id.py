"""Keeps a client away from a second cluster that was created with the same settings, and so has the same cluster ID.

A node's HELLO reply names the unique id of its data, and its epoch. The id is empty while the node has no data
yet. A Redis server names neither, and is not checked.

An ephemeral cluster is created again whenever all its nodes restart. A client follows it, and what holds one of its
numbers, such as a lease or a watch, compares `KnownUniqueId.id`.
"""

from typing import Final

NO_DATA_YET: Final = "it does not have the cluster's data yet"


class KnownUniqueId:
    """The unique id of a client's cluster: the first one that a node has reported."""

    def __init__(self) -> None:
        self._unique_id = b""
        self._epoch = -1

    @property
    def id(self) -> bytes:
        """The unique id of the nodes that the client uses, or empty if it is unknown."""
        return self._unique_id

    @property
    def epoch(self) -> int:
        """The latest epoch that a node has reported, which a restore raises; -1 if it is unknown."""
        return self._epoch

    def follow(self, unique_id: bytes) -> str | None:
        """Adopt the unique id of an ephemeral node. Return the reason to reject the node, or None."""
        if self._unique_id and not unique_id:
            return NO_DATA_YET
        self._unique_id, self._epoch = unique_id, 0
        return None

    @property
    def is_pending(self) -> bool:
        """Whether the nodes had no unique id yet when they were last asked."""
        return self._epoch >= 0 and not self._unique_id

    def objection(self, unique_id: object, epoch: object) -> str | None:
        """Check these fields of a HELLO reply. Return the reason to reject the node, or None.

        A later epoch is accepted with any unique id, because an operator may have restored a backup that has none.
        """
        if not isinstance(unique_id, bytes) or not isinstance(epoch, int):
            return None
        if epoch > self._epoch or (epoch == self._epoch and not self._unique_id):
            self._unique_id, self._epoch = unique_id, epoch
        if not self._unique_id or unique_id == self._unique_id:
            return None
        if not unique_id:
            return NO_DATA_YET
        return (
            "it is a node of a cluster that was created again with the same settings, and has other data: check that "
            "the nodes run on their volumes, or create a new client"
        )
