"""`BaseConnection`: the life cycle that the blocking and the asyncio connections share."""

from typing import Self

from raftkv.client.address import Address
from raftkv.client.protocol import Slot


class BaseConnection:
    """A pool slot with its connection, and the connections of the slot's branches to other groups."""

    def __init__(self, slot: Slot, epoch: int) -> None:
        self.slot = slot
        self.epoch = epoch
        """The pool's epoch when this connection was created."""
        self._branches: dict[Slot, Self] = {}

    def _another(self, slot: Slot) -> Self:
        """Return a new connection for `slot` that connects in the same way."""
        raise NotImplementedError

    def _close_socket(self) -> None:
        raise NotImplementedError

    def _branch(self, slot: Slot) -> Self:
        branch = self._branches.get(slot) or self._branches.setdefault(slot, self._another(slot))
        slot.ended = self.slot.ended
        return branch

    def _disconnect(self) -> None:
        """Like `drop`, but keep the branches."""
        self.slot.address = None
        self._close_socket()

    def target(self, address: Address | None) -> None:
        """Direct the next call to `address`, reconnecting if necessary. None means any node."""
        if address not in (None, self.slot.address):
            self._disconnect()
            self.slot.target = address

    def drop(self) -> None:
        """Close the connection. The next call reconnects."""
        self.slot.address = None
        self.close()

    def end(self, reason: str) -> None:
        """Close the connection permanently, keeping the first `reason` given. Any thread may end a blocking one."""
        self.end_slots(reason)
        self.drop()

    def end_slots(self, reason: str) -> None:
        """Like `end`, but leave the sockets to the caller."""
        for slot in (self.slot, *self._branches):
            slot.ended = slot.ended or reason

    def close(self) -> None:
        """Close all sockets."""
        self._close_socket()
        self.drop_branches()

    def drop_branches(self) -> None:
        """Close the connections to other groups."""
        for branch in tuple(self._branches.values()):
            branch.drop()
