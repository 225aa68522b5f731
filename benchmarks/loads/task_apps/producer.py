"""What the applications share: the variables that the benchmark sets, and the producer."""

import os
import sys
import time
from collections.abc import Callable

from raftkv.net.loopback import HOST

PORT_VARIABLE = "BENCH_PORT"
WORKER_VARIABLE = "BENCH_WORKER"


def url(scheme: str) -> str:
    """Return the URL of the server that the benchmark started."""
    return f"{scheme}://{HOST}:{os.environ[PORT_VARIABLE]}"


def produce(enqueue: Callable[[], object]) -> None:
    """Enqueue as many tasks as the command line says, one at a time, and print the rate."""
    count = int(sys.argv[1])
    enqueue()  # connects
    began = time.perf_counter()
    for _ in range(count - 1):
        enqueue()
    print((count - 1) / (time.perf_counter() - began))
