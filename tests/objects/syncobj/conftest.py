"""Fixtures for `SyncObj` instances in the test process."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftkv.objects.syncobj import ReplDict, SyncObj, SyncObjConf, replicated, replicated_sync
from raftkv_cli.devcluster.processes import HOST, Ports

QUICK: dict[str, Any] = {
    "raftMinTimeout": 0.2,
    "raftMaxTimeout": 0.21,
    "appendEntriesPeriod": 0.05,
    "bindRetryTime": 0.05,
}
"""Options for a fast election."""
SECONDS = 30
"""A timeout that is generous even on a busy machine."""

MakeObject = Callable[..., Any]


def addresses(count: int) -> list[str]:
    """Return `count` free peer addresses."""
    return [f"{HOST}:{port}" for port in Ports.free(count).peer]


class Counter(SyncObj):
    """A counter whose methods can also raise, exit and nest."""

    def __init__(self, own: str | None, others: list[str], **arguments: Any) -> None:
        super().__init__(own, others, **arguments)
        self.count = 0

    @replicated
    def add(self, number: int = 1) -> int:
        """Add `number` and return the total."""
        self.count += number
        return self.count

    @replicated
    def leave(self) -> None:
        """Raise SystemExit."""
        sys.exit(1)

    @replicated
    def add_twice(self) -> int:
        """Call another replicated method, asynchronously and then synchronously."""
        self.add()
        result: int = self.add(sync=True)
        return result

    @replicated_sync(timeout=SECONDS)
    def divide(self, by: int) -> int:
        """Increment, then divide, so that dividing by zero raises after a change."""
        self.count += 1
        self.count //= by
        return self.count


@pytest.fixture
def make(tmp_path: Path, own_logging: None) -> Iterator[MakeObject]:
    """A factory for objects, by default a one-node `Counter`. Keyword arguments go to `SyncObjConf`.

    The objects are destroyed before the test's directory is removed.
    """
    made: list[SyncObj] = []

    def one(
        kind: type[SyncObj] = Counter, own: str | None = "", others: Any = (), consumers: Any = None, **conf: Any
    ) -> SyncObj:
        where = addresses(1)[0] if own == "" else own
        made.append(kind(where, list(others), conf=SyncObjConf(**{**QUICK, **conf}), consumers=consumers))
        return made[-1]

    yield one
    for each in made:
        each.destroy_synchronous()


@pytest.fixture
def three(make: MakeObject) -> list[Any]:
    """A three-node cluster of counters, each with a `ReplDict` consumer."""
    places = addresses(3)
    return [make(own=place, others=places, consumers=[ReplDict()]) for place in places]
