"""`DescriptorWait`: lets a running node's disk operations wait for a free file descriptor, and reports that."""

import threading
import time
from typing import Final

from raftkv.server.runtime.runtime import EventLoopRuntime
from raftkv.storage.descriptors import SHORTAGE
from raftkv.support import polling
from raftkv.support.events import EventLogger

_PAUSE_SECONDS: Final = 0.05
_OVER_AFTER_SECONDS: Final = 1.0


class DescriptorWait:
    """Implements `OsDisk.wait_for_descriptor`. Create it on the event loop; any thread may use it."""

    def __init__(self, runtime: EventLoopRuntime, events: EventLogger) -> None:
        self._runtime = runtime
        self._events = events
        self._loop_thread = threading.get_ident()
        self._waited_s = float("-inf")

    def __call__(self) -> bool:
        # The event loop must not wait, because it closes the connections.
        if self._runtime.halted or threading.get_ident() == self._loop_thread:
            return False
        if not self.is_waiting:
            self._events.warning("descriptors_exhausted", reason=SHORTAGE)
        self._waited_s = time.monotonic()
        polling.sleep(_PAUSE_SECONDS)
        return True

    @property
    def is_waiting(self) -> bool:
        """Whether an operation is waiting."""
        return time.monotonic() - self._waited_s < _OVER_AFTER_SECONDS
