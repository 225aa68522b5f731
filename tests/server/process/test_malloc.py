"""What the process of a node asks of the C library's allocator."""

import os
import platform
import re
import subprocess
import sys

import pytest

THREADS_THAT_ALLOCATE = """
import ctypes, threading
from raftkv.server.process.malloc import tune_allocator

tune_allocator()
together = threading.Barrier(4)
threads = [threading.Thread(target=lambda: (bytearray(50_000), together.wait())) for _ in range(together.parties)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
ctypes.CDLL(None).malloc_stats()
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has arenas")
@pytest.mark.parametrize(
    ("told", "arenas"), [({}, 1), ({"MALLOC_ARENA_MAX": "3"}, 3), ({"GLIBC_TUNABLES": "glibc.malloc.arena_max=3"}, 3)]
)
def test_threads_share_one_arena_unless_an_operator_says_otherwise(told: dict[str, str], arenas: int) -> None:
    """An arena for each thread can double a follower's memory under large writes."""
    pytest.importorskip("ctypes")
    inherited = {
        name: value for name, value in os.environ.items() if name not in ("MALLOC_ARENA_MAX", "GLIBC_TUNABLES")
    }
    command = [sys.executable, "-c", THREADS_THAT_ALLOCATE]
    done = subprocess.run(command, env=inherited | told, capture_output=True, text=True, timeout=60, check=True)
    assert len(re.findall(r"^Arena \d+:", done.stderr, re.MULTILINE)) == arenas
