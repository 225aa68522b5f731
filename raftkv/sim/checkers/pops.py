"""Checks that each popped element reaches its client, unless that connection ended or the outcome was lost."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from raftkv.kv.replies import Failure
from raftkv.kv.sessions import FORGOTTEN
from raftkv.node.router.replicated.abandoned_scripts import RESENT
from raftkv.node.router.replicated.session import LOST
from raftkv.sim.trace import Violation


class PopChecker:
    """Counts, for each list, the pops that may have lost an element."""

    def __init__(self) -> None:
        self._excused: Counter[bytes] = Counter()

    def disconnected(self, key: bytes) -> None:
        """Record that a connection ended during a pop from `key`."""
        self._excused[key] += 1

    def uncertain(self, key: bytes, failure: Failure) -> None:
        """Record that a pop from `key` was answered UNCERTAIN.

        Raises:
            Violation: its node could still have learned the outcome.
        """
        if failure == RESENT:  # it was not run
            return
        if failure not in (LOST, FORGOTTEN):
            raise Violation("pops are delivered", f"a pop from {key!r} is answered {failure}")
        self._excused[key] += 1

    def check(self, unmatched: Mapping[tuple[bytes, bytes | None], Sequence[int]], waiting: Iterable[bytes]) -> None:
        """Check the logged pops that no reply has matched, by (list, element). Pops from `waiting` are unanswered.

        Raises:
            Violation: a list has lost more elements than the exceptions explain.
        """
        removed = Counter(key for (key, element), indexes in unmatched.items() if element is not None for _ in indexes)
        if lost := removed - self._excused - Counter(waiting):
            raise Violation("pops are delivered", f"popped elements reached no client: {dict(lost)}")
