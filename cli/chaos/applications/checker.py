"""Checks what holders, watchers and workers saw and left behind.

- No write took effect under a stale token: the tokens in the fenced list never fall, every committed write is there
  once, and no rejected one is.
- Each watcher received every revision once and in order, with the content that was acknowledged.
- The counter that the tasks raise equals the number of tasks.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from msgspec import Struct

from raftkv_cli.chaos.applications.programs import FIRST_REVISION, Change, FencedWrite, token_of


class Evidence(Struct, frozen=True, kw_only=True):
    """What is known once all tasks are done and all watchers have caught up.

    Attributes:
        writes: The holders' journals.
        fenced: The final content of the fenced list.
        puts: The acknowledged puts of the publisher.
        watched: The journal of each watcher.
        revision, registry: The final revision and content of the registry.
        attempts: For each task, the number of the attempt that committed.
        counter: The final value of the tasks' counter.
    """

    writes: list[FencedWrite]
    fenced: list[str]
    puts: list[Change]
    watched: dict[str, list[Change]]
    revision: int
    registry: dict[str, str]
    attempts: list[int]
    counter: int

    def counts(self) -> dict[str, int]:
        """Return how much was checked, for the report."""
        return {
            "lock grants": len(set(map(token_of, self.fenced))),
            "fenced writes": len(self.fenced),
            "stale writes rejected": sum(write.outcome == "stale" for write in self.writes),
            "watched revisions": self.revision - FIRST_REVISION,
            "tasks": len(self.attempts),
            "tasks run again": sum(attempt > 1 for attempt in self.attempts),
        }


def findings(evidence: Evidence) -> list[str]:
    """Return the broken promises, with the first example of each."""
    checks = [_check_locks(evidence), *(_check_watcher(evidence, name) for name in evidence.watched)]
    found = [finding for check in checks if (finding := next(check, None))]
    if evidence.counter != len(evidence.attempts):
        found.append(f"{len(evidence.attempts)} tasks raised their counter to {evidence.counter}")
    return found


def _check_locks(evidence: Evidence) -> Iterator[str]:
    for earlier, later in pairwise(evidence.fenced):
        if token_of(later) < token_of(earlier):
            yield f"a write under the stale token {token_of(later)} took effect after one under {token_of(earlier)}"
    applied = Counter(evidence.fenced)
    for write in evidence.writes:
        allowed = {"committed": (1,), "unknown": (0, 1)}.get(write.outcome, (0,))
        if applied[write.entry] not in allowed:
            yield f"the fenced write {write.entry} was {write.outcome}, and took effect {applied[write.entry]} times"


def _check_watcher(evidence: Evidence, name: str) -> Iterator[str]:
    changes = evidence.watched[name]
    for expected, change in enumerate(changes, FIRST_REVISION + 1):
        if change.revision != expected:
            yield f"{name} received revision {change.revision} after revision {expected - 1}"
    received = set(changes)
    for put in evidence.puts:
        if put not in received:
            yield f"{name} did not receive the put of {put.key} at revision {put.revision}"
    replayed = {change.key: change.value for change in changes if change.revision <= evidence.revision}
    if {key: value for key, value in replayed.items() if value is not None} != evidence.registry:
        yield f"the events that {name} received do not add up to the registry at revision {evidence.revision}"
