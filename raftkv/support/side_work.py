"""`SideWork`: repeated work that a node can do without, such as taking statistics or looking for changed files.

Such work meets whatever the host does to the process: a mocked `open`, an empty /proc, no free file descriptor.
"""

from collections.abc import Callable
from typing import Final

from raftkv.support.events import event_logger

_events: Final = event_logger()


class SideWork:
    """Calls `work` when it is called, and never raises. Only the first of consecutive failures is logged."""

    def __init__(self, name: str, work: Callable[[], object]) -> None:
        self._name = name
        self._work = work
        self._is_failing = False

    def __call__(self) -> None:
        try:
            self._work()
        except Exception as error:
            if not self._is_failing:
                _events.warning("side_work_failed", work=self._name, reason=repr(error), exc_info=error)
            self._is_failing = True
        else:
            self._is_failing = False
