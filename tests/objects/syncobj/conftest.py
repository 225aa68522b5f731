"""Objects in the process of the tests, which end with them."""

from __future__ import annotations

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
"""A leader within moments."""
SECONDS = 30
"""What nothing here takes, however busy the machine is."""

MakeObject = Callable[..., Any]


def addresses(count: int) -> list[str]:
    """Where so many nodes can be."""
    return [f"{HOST}:{port}" for port in Ports.free(count).peer]


class Counter(SyncObj):
    """Counts, and fails on demand."""

    def __init__(self, own: str | None, others: list[str], **arguments: Any) -> None:
        super().__init__(own, others, **arguments)
        self.count = 0

    @replicated
    def add(self, number: int = 1) -> int:
        """More."""
        self.count += number
        return self.count

    @replicated
    def leave(self) -> None:
        """What would end a program."""
        sys.exit(1)

    @replicated
    def add_twice(self) -> int:
        """Call another, without and with waiting for it."""
        self.add()
        result: int = self.add(sync=True)
        return result

    @replicated_sync(timeout=SECONDS)
    def divide(self, by: int) -> int:
        """Less. It counts the attempt first."""
        self.count += 1
        self.count //= by
        return self.count


@pytest.fixture
def make(tmp_path: Path, own_logging: None) -> Iterator[MakeObject]:
    """Makes objects of a class, `Counter` if none is named, whose configuration has the arguments; alone, if nobody else is named. They end
    before their files do."""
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
    """A cluster, each with a dict."""
    places = addresses(3)
    return [make(own=place, others=places, consumers=[ReplDict()]) for place in places]
