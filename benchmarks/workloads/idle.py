"""What servers cost while nobody asks them for anything."""

from __future__ import annotations

import time

from raftkv_bench.polling import NotMeasured
from raftkv_bench.results import Notebook
from raftkv_bench.systems.servers import Servers, Usage

AT_REST = 0.1
"""A server that uses less of a processor has nothing left to do."""
REST_SECONDS = 120.0


def rest(servers: Servers) -> None:
    """Wait until the servers have nothing left to do, but no longer than `REST_SECONDS`: some always have. Where the system does not
    tell, wait for a tenth of that."""
    if servers.usage(servers.nodes[0]) is None:
        time.sleep(REST_SECONDS / 10)
        return
    end = time.perf_counter() + REST_SECONDS
    while time.perf_counter() < end and busiest(servers, 1.0) > AT_REST:
        pass


def idle(servers: Servers, notebook: Notebook, *, seconds: float) -> None:
    """The share of a processor that the busiest server uses, and the memory of the largest."""
    notebook.say(f"{seconds:g} s")
    notebook.figure("busiest server", busiest(servers, seconds) * 100, "% of a core")
    notebook.figure("largest server", max(one.resident_bytes for one in usages(servers)) / 1e6, "MB")


def busiest(servers: Servers, seconds: float) -> float:
    """The share of a processor that the busiest server uses in the next `seconds`."""
    before, began = usages(servers), time.perf_counter()
    time.sleep(seconds)
    after, took = usages(servers), time.perf_counter() - began
    return max(new.cpu_s - old.cpu_s for old, new in zip(before, after, strict=True)) / took


def usages(servers: Servers) -> list[Usage]:
    """What each server uses.

    Raises:
        NotMeasured: the system does not tell.
    """
    found = [servers.usage(node) for node in servers.nodes]
    told = [one for one in found if one is not None]
    if len(told) < len(found):
        raise NotMeasured("this system has no /proc that tells what a process uses")
    return told
