"""What a user should know before a run: missing systems, tools and packages, and a busy machine."""

import shutil
import time
from collections.abc import Sequence
from importlib.util import find_spec

from raftkv_bench.machine import busy_cores
from raftkv_bench.scenarios import System

BUSY_CORES = 0.5
_TOOLS = {"raftkv": ("redis-benchmark", "redis-benchmark"), "etcd": ("benchmark", "etcd's `benchmark`")}
_PACKAGES = {
    "hdrh": "this run will not measure latency at a fixed rate; for that, stop it and run pip install hdrhistogram",
    "matplotlib": "for plots, run pip install matplotlib",
}


def missing(systems: Sequence[System]) -> list[str]:
    """Return a line for each system, load generator and package that is not installed."""
    lines = []
    for system in systems:
        if why := system.missing():
            lines.append(f"{system.name} is skipped: {why}")
        elif (tool := _TOOLS.get(system.name)) and shutil.which(tool[0]) is None:
            lines.append(f"{tool[1]} not found; {system.name}'s throughput is measured with the built-in generator")
    return lines + [line for module, line in _PACKAGES.items() if not find_spec(module)]


def warnings() -> list[str]:
    """Return a warning if other programs keep this machine busy. Without /proc, return none."""
    with busy_cores(0.15) as samples:
        time.sleep(0.35)
    if (busy := min(samples, default=0.0)) < BUSY_CORES:
        return []
    return [f"this machine is busy: other programs use {busy:.1f} cores, so the figures are unreliable"]
