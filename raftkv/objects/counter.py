"""`ReplicatedCounter`: an integer stored as a Redis string and updated with INCRBY."""

from raftkv.client.pipeline import CommandQueue
from raftkv.errors import InvalidRequest
from raftkv.objects.base import BlockingObject, Replicated, operation
from raftkv.objects.transactions.overlay import CounterOverlay


class CounterOperations(Replicated):
    """Counter operations shared by the blocking and the asyncio class."""

    _overlay_class = CounterOverlay

    @operation
    async def add(self, amount: int = 1) -> int:
        """Add `amount`, which may be negative, and return the new value.

        Raises:
            ReplyError: The result would overflow 64 bits. Nothing happened.
        """
        [total] = await self._write(CommandQueue().incr_by(self._name, _check_int64(amount)))
        return int(total)

    @operation
    async def get(self, *, consistent: bool = False) -> int:
        """Return the value. If `consistent`, the read sees every write acknowledged before it."""
        stored = await self._client(consistent).get(self._name) or b"0"
        try:
            return int(stored)
        except ValueError as error:
            raise InvalidRequest(
                f"{self._name} holds {stored[:60]!r}, which is not an integer; another program wrote it"
            ) from error

    @operation
    async def set(self, value: int) -> None:
        """Set the counter to `value`."""
        await self._write(CommandQueue().set(self._name, _check_int64(value)))


class ReplicatedCounter(CounterOperations, BlockingObject):
    """A replicated signed 64-bit integer that starts at 0::

        visits = ReplicatedCounter(node, "visits")
        visits.add()

    An addition is never applied twice, even if a node fails during the call. See `ReplicatedDict` for the arguments
    `where` and `name`, and for errors.
    """

    def __copy__(self) -> int:
        return self.get()

    def _contents_repr(self) -> str:
        return str(self.get())


def _check_int64(number: object) -> int:
    if not isinstance(number, int) or isinstance(number, bool):
        raise InvalidRequest(f"a counter was given a {type(number).__name__}; it needs an int")
    if not -(1 << 63) <= number < 1 << 63:
        raise InvalidRequest(f"a counter was given {number}, which does not fit in 64 bits")
    return number
