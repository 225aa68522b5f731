"""Single writes and a million items in one process, beside PySyncObj's `ReplDict` and diskcache's `Index`.

Each trial runs in a new process, whose memory is its own.
"""

import logging
import os
import statistics
import time
import timeit
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from importlib.metadata import version
from importlib.util import find_spec
from multiprocessing import get_context
from pathlib import Path
from typing import Any, Final

import raftkv
from raftkv.net.loopback import HOST, Ports
from raftkv_bench.results import Recorder
from raftkv_bench.workloads.shared_dict import per_second
from raftkv_bench.workloads.starved_node import busy_thread

TITLE: Final = "Large dict"
WRITES: Final = "Single writes, on one node"
MEMORY: Final = "loop over scan(): memory above idle"
FIRST_OF_SCAN: Final = "first item of scan()"
LOOKUPS: Final[dict[str, Callable[[Any], object]]] = {
    "first key": lambda items: next(iter(items.keys())),
    "key in keys()": lambda items: "key:7" in items.keys(),  # noqa: SIM118 - the view is what is measured
}
_STEP: Final = 1_000
_TIMEOUT_S: Final = 60


class DiskcacheFacts:
    """Describes diskcache as a measured system."""

    name = "diskcache"
    settings = "an Index in one SQLite file, defaults: not replicated, and writes are not fsynced"

    @classmethod
    def missing(cls) -> str | None:
        """Return how to install it, if that is necessary."""
        return None if find_spec("diskcache") else "not installed; run pip install diskcache"

    @classmethod
    def version(cls) -> str:
        """Return the package version."""
        return version("diskcache")


class SyncedDiskcacheFacts(DiskcacheFacts):
    """Describes diskcache with durable commits."""

    name = "diskcache, fsync"
    settings = "an Index in one SQLite file, with sqlite_synchronous=FULL: not replicated, and each commit is fsynced"


def writes(directory: Path, recorder: Recorder, *, system: str, seconds: float) -> None:
    """Measure one write after another to the dict of `system`, alone and beside a CPU-bound thread."""
    _record(recorder, _write_rates, directory, system, seconds)


def measure(directory: Path, recorder: Recorder, *, system: str, count: int) -> None:
    """Measure the dict of `system` with 1,000 items and with `count`."""
    _record(recorder, _figures, directory, system, count)


def _record(recorder: Recorder, trial: Callable[..., list[tuple[str, float, str]]], *arguments: object) -> None:
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        for figure in pool.submit(trial, *arguments).result():
            recorder.figure(*figure)


@contextmanager
def _opened(directory: Path, system: str) -> Iterator[tuple[Any, Callable[[dict[str, str]], object]]]:
    """Yield a dict, and a function that stores items in it and waits for that."""
    peer = f"{HOST}:{Ports.free(1).peer[0]}"
    if system == "raftkv":
        with raftkv.Node(directory, client=None, peer=peer) as node:
            items = raftkv.ReplicatedDict(node, "bench")
            yield items, items.within(_TIMEOUT_S).update
    elif system in (DiskcacheFacts.name, SyncedDiskcacheFacts.name):
        from diskcache import Index

        index = Index(str(directory))
        if system == SyncedDiskcacheFacts.name:
            index.cache.reset("sqlite_synchronous", 2)  # FULL; each thread's connection reads it from the file
        yield index, index.transact()(index.update)
    else:
        from pysyncobj import SyncObj, SyncObjConf
        from pysyncobj.batteries import ReplDict

        theirs = ReplDict()
        owner = SyncObj(peer, [], SyncObjConf(appendEntriesPeriod=0.005, autoTickPeriod=0.005), consumers=[theirs])
        try:
            yield theirs, lambda more: theirs.update(more, sync=True, timeout=_TIMEOUT_S)
        finally:
            owner.destroy_synchronous()


def _write_rates(directory: Path, system: str, seconds: float) -> list[tuple[str, float, str]]:
    logging.getLogger("raftkv").setLevel(logging.ERROR)  # starvation is expected
    with _opened(directory, system) as (_, update):
        write = [lambda: update({"key:0": "x" * 100})]
        write[0]()
        alone = per_second(write, seconds)
        with busy_thread():
            return [("writes", alone, "/s"), ("writes beside a CPU-bound thread", per_second(write, seconds), "/s")]


def _figures(directory: Path, system: str, count: int) -> list[tuple[str, float, str]]:
    logging.getLogger("raftkv").setLevel(logging.ERROR)  # the loops starve the node
    figures: list[tuple[str, float, str]] = [("items", count, "")]
    with _opened(directory, system) as (items, update):
        for size, label in ((_STEP, "1,000 items"), (count, "all items")):
            for first in range(0, size, _STEP):
                update({f"key:{number}": f"{number:0100}" for number in range(first, first + _STEP)})
            if system == "raftkv":
                figures.append((f"{FIRST_OF_SCAN}, {label}", _median_ms(lambda one: next(one.scan()), items), "ms"))
                if label == "all items":  # first, because a whole read leaves its memory with the process
                    figures += _loop("scan()", items.scan)
            if label == "all items":
                figures += _loop("items()", items.items)
            figures += [(f"{name}, {label}", _median_ms(lookup, items), "ms") for name, lookup in LOOKUPS.items()]
    return figures


def _loop(name: str, read: Callable[[], Iterable[object]]) -> Iterator[tuple[str, float, str]]:
    """Yield the time and the memory of a loop over all items."""
    idle_mb, began = _resident_mb(), time.perf_counter()
    peak_mb = max(_resident_mb() for number, _ in enumerate(read()) if number % _STEP == 0)
    yield f"loop over {name}", time.perf_counter() - began, "s"
    if idle_mb:
        yield f"loop over {name}: memory above idle", max(peak_mb - idle_mb, 0), "MB"


def _median_ms(lookup: Callable[[Any], object], items: object) -> float:
    return 1e3 * statistics.median(timeit.repeat(lambda: lookup(items), number=1, repeat=5))


def _resident_mb() -> float:
    """Return this process's resident memory, or 0 where there is no /proc."""
    path = Path("/proc/self/statm")
    return int(path.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6 if path.exists() else 0
