"""Distinguishes a slow disk from a hung one, and gives elections time for slow disks. Only liveness depends on it.

A write may take an election timeout, plus time for its size, plus a multiple of what recent writes took. So a disk that
was fast is declared hung after one election timeout, and one that keeps completing its writes is not, however slowly.

An election needs two writes in succession: the candidate's vote and then a voter's. If its timeout is shorter than
those, every election is abandoned just before it would be won.
"""

from collections import deque
from typing import Final

from raftkv.raft.config import Config

BYTES_PER_TIMEOUT: Final = 4 << 20
"""A working disk writes at least this much in an election timeout."""

SYNCS_PER_WRITE: Final = 8
"""A write may wait for this many others: the log also seals, compacts and begins segments."""

MAX_TIMEOUTS: Final = 10
"""Recent writes excuse at most this many election timeouts, so a disk that hangs repeatedly is still noticed."""

QUICK_ELECTIONS: Final = 2
"""This many elections in a row may fail by chance. Each further one gets another election timeout."""

MAX_BACKOFF_TIMEOUTS: Final = 5

_WRITES_KEPT: Final = 4


class DiskLatency:
    """The durations of one node's recent writes, in ticks."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._recent = deque([0], maxlen=_WRITES_KEPT)

    def written(self, ticks: int) -> None:
        """Record a completed write. An idle node gets its ticks a heartbeat at a time, so less than that is noise."""
        self._recent.append(ticks if ticks > self._config.heartbeat_ticks else 0)

    def write_timeout(self, size: int) -> int:
        """Return the ticks after which a write of `size` bytes counts as hung."""
        timeout = self._config.election_ticks
        excused = min(SYNCS_PER_WRITE * max(self._recent), MAX_TIMEOUTS * timeout)
        return timeout + size * timeout // BYTES_PER_TIMEOUT + excused

    def election_delay(self, elections: int) -> int:
        """Return the extra ticks for an election that is the last of `elections` in a row.

        The last write was this node's vote, and the other disks are probably as slow. If they are slower, only failed
        elections show it.
        """
        timeout = self._config.election_ticks
        backoff = min(max(elections - QUICK_ELECTIONS, 0), MAX_BACKOFF_TIMEOUTS) * timeout
        return min(2 * self._recent[-1], MAX_TIMEOUTS * timeout) + backoff
