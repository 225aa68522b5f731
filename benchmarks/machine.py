"""The machine at hand: what it is, and how long its disk takes to make something durable, which bounds every system that is measured."""

from __future__ import annotations

import os
import platform
import statistics
import sysconfig
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from raftkv_bench.interpreter import optimizations
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Machine

BLOCK_BYTES = 4096
FSYNC_SECONDS = 0.3
PAUSE_SECONDS = 0.005
NO_DISK_MS = 0.01
"""An fsync that takes less has reached no disk."""
_STAT = Path("/proc/stat")


def describe(directory: Path) -> Machine:
    """This machine, for servers with their data in `directory`."""
    pages = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") if hasattr(os, "sysconf") else 0
    system = f"{platform.system()} {platform.release()} {platform.machine()}"
    return Machine(
        system=system,
        processor=_processor(),
        cores=os.cpu_count() or 1,
        memory_gb=round(pages / 2**30, 1),
        python=platform.python_version(),
        directory=str(directory),
        python_built_with=optimizations(sysconfig.get_config_var("CONFIG_ARGS")),
    )


def _processor() -> str:
    cpuinfo = Path("/proc/cpuinfo")
    lines = cpuinfo.read_text(encoding="utf-8").splitlines() if cpuinfo.is_file() else []
    return next((line.partition(": ")[2] for line in lines if line.startswith("model name")), platform.processor())


def fsync_ms(directory: Path, size_bytes: int = BLOCK_BYTES) -> float:
    """The median time that it takes to append `size_bytes` to a file in `directory` and have them on the disk.

    Raises:
        BenchmarkFailed: the disk does not take them.
    """
    end = time.perf_counter() + FSYNC_SECONDS
    return statistics.median(_fsyncs_ms(directory, lambda: time.perf_counter() < end, size_bytes))


@contextmanager
def fsyncs_beside(directory: Path) -> Iterator[list[float]]:
    """How long others wait for the disk of `directory` meanwhile: every few milliseconds somebody appends 4 KiB to a file there. The list
    has what that took him, in milliseconds, when this is over.

    Raises:
        BenchmarkFailed: the disk did not take them. That is said when this is over.
    """
    over = threading.Event()
    taken: list[float] = []
    with ThreadPoolExecutor(1) as somebody:
        fsyncs = somebody.submit(_fsyncs_ms, directory, lambda: not over.wait(PAUSE_SECONDS))
        try:
            yield taken
        finally:
            over.set()
        taken += fsyncs.result()


def _fsyncs_ms(directory: Path, again: Callable[[], bool], size_bytes: int = BLOCK_BYTES) -> list[float]:
    """What each takes: one, and more as long as `again` says so."""
    path, block = directory / "fsync", os.urandom(size_bytes)
    taken: list[float] = []
    sync = getattr(os, "fdatasync", os.fsync)
    try:
        with path.open("wb", buffering=0) as file:
            while not taken or again():
                began = time.perf_counter()
                file.write(block)
                sync(file.fileno())
                taken.append((time.perf_counter() - began) * 1000)
        path.unlink()
    except OSError as error:
        with suppress(OSError):
            path.unlink()
        raise BenchmarkFailed(
            f"the disk of {directory} does not take {size_bytes >> 10:,} KiB more: {error.strerror}"
        ) from error
    return taken


@contextmanager
def processors_at_work(period_s: float = 0.2) -> Iterator[list[float]]:
    """A list that gets, for each `period_s` meanwhile, how many processors were not idle. It stays empty where /proc does not tell."""
    found: list[float] = []
    end = threading.Event()

    def ticks() -> tuple[int, int, int]:
        """Those at work and all since the start, and the processors; see proc_stat(5)."""
        together, *each = [line.split()[1:9] for line in _STAT.read_text().splitlines() if line.startswith("cpu")]
        spent = list(map(int, together))
        return sum(spent) - spent[3] - spent[4], sum(spent), len(each)

    def watch() -> None:
        before = ticks() if _STAT.is_file() else None
        while before is not None and not end.wait(period_s):
            now = ticks()
            found.append(now[2] * (now[0] - before[0]) / max(now[1] - before[1], 1))
            before = now

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield found
    finally:
        end.set()
        thread.join()
