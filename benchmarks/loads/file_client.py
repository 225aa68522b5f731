"""Writes and reads one large file and writes raw large values, then prints its figures as JSON.

It is a process of its own, so that its peak memory is that of a client. Usage: URL MEBIBYTES
"""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import raftkv

MEBIBYTE = 1 << 20
VALUE_BYTES = 128 << 10
RAW_WRITERS = 3
RAW_MEBIBYTES = 256


def _raw_sets(url: str, mebibytes: int) -> float:
    """Return the MiB/s of pipelined SETs with the size and concurrency of an upload's chunks."""
    block = os.urandom(MEBIBYTE)
    with raftkv.connect(url, timeout=60) as client, ThreadPoolExecutor(RAW_WRITERS) as pool:

        def write(number: int) -> None:
            pipeline = client.pipeline()
            for start in range(0, MEBIBYTE, VALUE_BYTES):
                pipeline.set(f"raw:{number}:{start}", block[start : start + VALUE_BYTES])
            pipeline.execute()

        began = time.perf_counter()
        list(pool.map(write, range(mebibytes)))
        return mebibytes / (time.perf_counter() - began)


def _peak_memory_mb() -> float | None:
    """Unlike `getrusage`, this does not include the memory of the parent before exec."""
    status = Path("/proc/self/status")
    lines = status.read_text(encoding="ascii", errors="replace").splitlines() if status.exists() else []
    return next((int(line.split()[1]) * 1024 / 1e6 for line in lines if line.startswith("VmHWM:")), None)


def main(url: str, mebibytes: int) -> None:
    """Measure and print."""
    fs = raftkv.fs.FileSystem(url, timeout=60)
    block = os.urandom(MEBIBYTE)
    began = time.perf_counter()
    with fs.open("/large", "wb") as file:
        for _ in range(mebibytes):
            file.write(block)
    written = time.perf_counter()
    with fs.open("/large", "rb") as file:
        if any(file.read(MEBIBYTE) != block for _ in range(mebibytes)):
            sys.exit("the file differs from what was written")
    figures = {
        "write": mebibytes / (written - began),
        "read": mebibytes / (time.perf_counter() - written),
        "memory": _peak_memory_mb(),
        "raw": _raw_sets(url, min(mebibytes, RAW_MEBIBYTES)),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
