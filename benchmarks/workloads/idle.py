"""CPU and memory use of idle servers."""

import time

from raftkv_bench.polling import NotMeasured
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers, Usage

IDLE_CORES = 0.1
"""A server that uses less than this fraction of a core counts as idle."""
IDLE_WAIT_SECONDS = 120.0


def wait_until_idle(servers: Servers) -> None:
    """Wait until the servers are idle, but at most `IDLE_WAIT_SECONDS`, since some systems never are.

    If CPU use cannot be read, wait for a tenth of that time.
    """
    if servers.usage(servers.nodes[0]) is None:
        time.sleep(IDLE_WAIT_SECONDS / 10)
        return
    end = time.perf_counter() + IDLE_WAIT_SECONDS
    while time.perf_counter() < end and busiest(servers, 1.0) > IDLE_CORES:
        pass


def idle(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure the CPU use of the busiest server and the memory of the largest."""
    recorder.set_status(f"{seconds:g} s")
    recorder.figure("CPU of the busiest server", busiest(servers, seconds) * 100, "% of a core")
    recorder.figure("memory of the largest server", max(one.resident_bytes for one in usages(servers)) / 1e6, "MB")


def busiest(servers: Servers, seconds: float) -> float:
    """Return the fraction of a core that the busiest server uses over the next `seconds`."""
    before, began = usages(servers), time.perf_counter()
    time.sleep(seconds)
    after, took = usages(servers), time.perf_counter() - began
    return max(new.cpu_s - old.cpu_s for old, new in zip(before, after, strict=True)) / took


def usages(servers: Servers) -> list[Usage]:
    """Return the resource usage of each server.

    Raises:
        NotMeasured: The operating system does not report it.
    """
    found = [servers.usage(node) for node in servers.nodes]
    known = [one for one in found if one is not None]
    if len(known) < len(found):
        raise NotMeasured("/proc does not report process resource usage on this system")
    return known
