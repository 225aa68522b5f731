"""How much a node would lose now: the age of the oldest applied entry that a restore would not reach."""

from bisect import bisect_right
from typing import Final

RESOLUTION_MS: Final = 50
MAX_SAMPLES: Final = 1024


class Lag:
    """Remembers when entries were applied. Entries from before `now_ms` count as applied then.

    In a long outage it drops samples, which can only overstate the lag.
    """

    def __init__(self, now_ms: int) -> None:
        self._samples = [(0, now_ms)]

    def applied(self, index: int, backed_up: int, now_ms: int) -> None:
        """Note that the entry `index` has been applied, while a restore reaches the entry `backed_up`."""
        if now_ms - self._samples[-1][1] >= RESOLUTION_MS and index > self._samples[-1][0]:
            self._samples.append((index, now_ms))
            del self._samples[: self._sample_of(backed_up + 1)]
            if len(self._samples) > MAX_SAMPLES:
                del self._samples[1::2]

    def lag_ms(self, applied: int, backed_up: int, now_ms: int) -> int:
        """Return the lag, which is 0 if nothing is missing, however long the cluster has been idle."""
        return 0 if backed_up >= applied else max(now_ms - self._samples[self._sample_of(backed_up + 1)][1], 1)

    def _sample_of(self, index: int) -> int:
        return max(bisect_right(self._samples, index, key=lambda sample: sample[0]) - 1, 0)
