"""The check for lost writes. It does no I/O.

Each write stores a new version of its key, and returns the version that it replaced (`SET ... GET`). At the end, each
key is read once. So every version is seen before it disappears, and a later write cannot hide a loss. A server has lost
an acknowledged write if it returns a version that:

1. it has already replaced, or that was never written; or
2. was acknowledged before another write was sent, which in turn was acknowledged before this request was sent.

Neither rule assumes an order among overlapping writes. A write without a reply may take effect at any later time, or
never. The version that it replaces is not seen, and so does not count as checked.

The ledger holds five numbers for each key, the writes in flight, and at most `MAX_UNSEEN` other versions.
"""

from array import array
from collections import Counter, OrderedDict
from typing import Final, NamedTuple

ABSENT: Final = 0
"""The version of a key that does not exist."""
FOREIGN: Final = 2**64 - 2
"""The version of a value that this run did not write."""
MAX_UNSEEN: Final = 200_000
_NONE: Final = 2**64 - 1
_NEVER: Final = 2**64 - 1
"""The time of acknowledgement of a write without a reply."""
_SERIAL_BITS: Final = 24
_SERIAL_MASK: Final = (1 << _SERIAL_BITS) - 1


class Write(NamedTuple):
    """A write that has been sent.

    Attributes:
        version: A number below 2**64 that is new for the key. Its high bits count the key's acknowledged writes,
            including this one, so that a return to this version shows how many were lost.
        serial: The write's number among those of its key. These numbers are the key's clock.
        floor: The highest serial that was acknowledged when the write was sent.
        creates: Whether the key may be absent. Otherwise the write must not create it (`XX`).
    """

    key: int
    version: int
    serial: int
    floor: int
    creates: bool


class Ledger:
    """The state of the keys 0 to `keys` - 1, which are absent at first.

    Attributes:
        acknowledged: The number of acknowledged writes.
        checked: How many of them were seen again, or found to be lost.
        lost: How many of them were lost. If writes to a key overlapped or had no reply, the number is an estimate, but
            it is positive only if there was a loss.
        vanished: How many of the lost writes were found by a missing key, which eviction would also explain.
        undecided: Unexpected versions that may be among those that `MAX_UNSEEN` made the ledger discard.
    """

    def __init__(self, keys: int) -> None:
        self.acknowledged = self.checked = self.lost = self.vanished = self.undecided = 0
        self._serials, self._floors, self._surviving, self._newest, self._newest_at = (
            array("Q", [0]) * keys for _ in range(5)
        )
        self._in_flight: set[tuple[int, int]] = set()
        self._unseen: OrderedDict[tuple[int, int], int] = OrderedDict()
        """The time of acknowledgement of each version that may yet be seen, other than a key's newest."""
        self._discarded: Counter[int] = Counter()
        self._missed_at: dict[int, int] = {}

    def begin(self, key: int) -> Write:
        """Return the next write of `key`. Report its outcome with one of the following four methods."""
        serial = self._serials[key] = self._serials[key] + 1
        surviving = self._surviving[key]
        version = (surviving + 1) << _SERIAL_BITS | serial & _SERIAL_MASK
        self._in_flight.add((key, version))
        return Write(key, version, serial, self._floors[key], not surviving)

    def acknowledge(self, write: Write, replaced: int) -> None:
        """Record that `write` took effect, and replaced the version `replaced`."""
        key, version, serial, floor, _ = write
        self._see(key, replaced, floor, (version >> _SERIAL_BITS) - 1)
        self.acknowledged += 1
        self._surviving[key] += 1
        if serial > self._floors[key]:
            self._floors[key] = serial
        if (key, version) not in self._in_flight:  # the reply to its successor came first
            self.checked += 1
            return
        self._in_flight.remove((key, version))
        if self._newest[key] != _NONE:
            self._keep(key, self._newest[key], self._newest_at[key])
        self._newest[key], self._newest_at[key] = version, self._serials[key]

    def refuse(self, write: Write) -> None:
        """Record that `write` had no effect."""
        self._in_flight.discard((write.key, write.version))

    def abandon(self, write: Write) -> None:
        """Record that the outcome of `write` is unknown."""
        if (write.key, write.version) in self._in_flight:
            self.refuse(write)
            self._keep(write.key, write.version, _NEVER)

    def miss(self, write: Write) -> None:
        """Record that `write` had no effect because its key has vanished."""
        self.refuse(write)
        key = write.key
        if write.serial > self._missed_at.get(key, 0):  # overlapping writes find the same loss
            self._lose(key, ABSENT, self._surviving[key])
            if self._newest[key] not in (_NONE, ABSENT):  # an overlapping write may have replaced it before that
                self._keep(key, self._newest[key], self._newest_at[key])
            self._newest[key] = ABSENT
            self._newest_at[key] = self._missed_at[key] = self._serials[key]

    def read_back(self, key: int, version: int) -> None:
        """Record the version that `key` has after all writes have ended. Call this once for each key."""
        self._see(key, version, self._floors[key], self._surviving[key])

    def _see(self, key: int, version: int, floor: int, surviving: int) -> None:
        """Check a version that a request returned. `floor` and `surviving` are from the time when it was sent."""
        acknowledged_at: int | None
        if version == self._newest[key]:
            acknowledged_at, self._newest[key] = self._newest_at[key], _NONE
        elif (key, version) in self._in_flight:
            self._in_flight.remove((key, version))
            return
        else:
            acknowledged_at = self._unseen.pop((key, version), None)
        if acknowledged_at is None and self._discarded[key]:
            self._discarded[key] -= 1
            self.undecided += 1
        elif acknowledged_at is None or acknowledged_at < floor:
            self._lose(key, version, surviving - (version >> _SERIAL_BITS))
        elif acknowledged_at != _NEVER and version != ABSENT:
            self.checked += 1

    def _lose(self, key: int, found: int, count: int) -> None:
        count = max(1, count)
        self.lost += count
        if found == ABSENT:
            self.vanished += count
        self.checked += 1  # the earlier ones were counted when they were replaced
        self._surviving[key] = max(0, self._surviving[key] - count)

    def _keep(self, key: int, version: int, acknowledged_at: int) -> None:
        self._unseen[key, version] = acknowledged_at
        if len(self._unseen) > MAX_UNSEEN:
            (oldest_key, _), _ = self._unseen.popitem(last=False)
            self._discarded[oldest_key] += 1
