"""The same objects on PySyncObj's engine and on raftkv's, compared."""

from pathlib import Path
from types import ModuleType
from typing import Any

import pysyncobj
import pytest

from raftkv.objects import syncobj
from tests.objects.syncobj.conftest import QUICK, SECONDS, addresses

CALLS = 20
pytestmark = pytest.mark.usefixtures("own_logging")


def counter_of(engine: ModuleType) -> type[Any]:
    """The same class for either engine."""

    class Counter(engine.SyncObj):  # type: ignore[misc, name-defined]  # which one is the point
        def __init__(self, place: str, **conf: Any) -> None:
            super().__init__(place, [], engine.SyncObjConf(**QUICK, **conf))
            self.count = 0

        @engine.replicated  # type: ignore[untyped-decorator]
        def add(self) -> int:
            self.count += 1
            return self.count

        @engine.replicated  # type: ignore[untyped-decorator]
        def fail(self) -> None:
            raise ValueError("no")

    return Counter


def after_restart(engine: ModuleType, file: Path) -> object:
    """What the next call returns, where an object has a journal and no dump file, its log was compacted, and the process restarted."""
    place = addresses(1)[0]
    kind = counter_of(engine)
    one = kind(place, journalFile=str(file), logCompactionMinEntries=2)
    for _ in range(CALLS):
        one.add(sync=True, timeout=SECONDS)
    one.destroy_synchronous()
    one = kind(place, journalFile=str(file), logCompactionMinEntries=2)
    try:
        return one.add(sync=True, timeout=2)
    finally:
        one.destroy_synchronous()


@pytest.mark.long
def test_a_journal_alone_keeps_everything(tmp_path: Path) -> None:
    """PySyncObj cuts from the journal what its dump holds, also where it has no file for the dump. Then it cannot start over."""
    with pytest.raises(pysyncobj.SyncObjException, match="Timeout"):
        after_restart(pysyncobj, tmp_path / "theirs")
    assert after_restart(syncobj, tmp_path / "ours") == CALLS + 1


def after_an_error(engine: ModuleType) -> object:
    """What a call returns behind one that raised."""
    one = counter_of(engine)(addresses(1)[0])
    try:
        assert one.add(sync=True, timeout=SECONDS) == 1
        one.fail()
        return one.add(sync=True, timeout=2)
    finally:
        one.destroy_synchronous()


@pytest.mark.long
def test_a_method_that_raises_stops_nobody() -> None:
    """PySyncObj begins with it again and again, and comes to nothing else."""
    with pytest.raises(pysyncobj.SyncObjException, match="Timeout"):
        after_an_error(pysyncobj)
    assert after_an_error(syncobj) == 2
