"""Tests for the sampling profiler."""

import hashlib
import sys
from threading import Thread

from raftkv_bench.loads import profiler


def test_other_threads_are_not_charged_to_the_event_loop() -> None:
    """A compaction uses the CPU while the event loop waits for clients."""
    profiler._sample(0, None)
    profiler._counts.clear()
    busy = Thread(target=hashlib.sha256, args=(bytes(1 << 26),))
    busy.start()
    busy.join()
    profiler._sample(0, sys._getframe())
    assert profiler._counts[profiler.OTHERS] > 0.8 * profiler._counts.total()
