"""Describe this machine and measure its CPU use and its fsync latency, which bounds every durable write."""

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
"""A faster fsync cannot have reached a disk."""
_STAT = Path("/proc/stat")


def describe(directory: Path) -> Machine:
    """Describe this machine. `directory` is where the servers store their data."""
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
    """Return the median time to append `size_bytes` to a file in `directory` and fsync it.

    Raises:
        BenchmarkFailed: The write failed, for example because the disk is full.
    """
    end = time.perf_counter() + FSYNC_SECONDS
    return statistics.median(_fsyncs_ms(directory, lambda: time.perf_counter() < end, size_bytes))


@contextmanager
def concurrent_fsyncs(directory: Path) -> Iterator[list[float]]:
    """Append and fsync 4 KiB in `directory` every few milliseconds while the context is open.

    This shows how long an unrelated writer waits for the disk. On exit, the yielded list receives the latencies in
    milliseconds.

    Raises:
        BenchmarkFailed: A write failed. Raised on exit.
    """
    over = threading.Event()
    taken: list[float] = []
    with ThreadPoolExecutor(1) as executor:
        fsyncs = executor.submit(_fsyncs_ms, directory, lambda: not over.wait(PAUSE_SECONDS))
        try:
            yield taken
        finally:
            over.set()
        taken += fsyncs.result()


def _fsyncs_ms(directory: Path, again: Callable[[], bool], size_bytes: int = BLOCK_BYTES) -> list[float]:
    """Time one append and fsync, repeat while `again()` is true, and return the times."""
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
        raise BenchmarkFailed(f"cannot write {size_bytes >> 10:,} KiB in {directory}: {error.strerror}") from error
    return taken


@contextmanager
def busy_cores(period_s: float = 0.2) -> Iterator[list[float]]:
    """Yield a list that receives the number of busy cores every `period_s`. It stays empty without /proc."""
    found: list[float] = []
    end = threading.Event()

    def ticks() -> tuple[int, int, int]:
        """Return the busy ticks and total ticks since boot, and the number of cores. See proc_stat(5)."""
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
