"""Replaces the clocks with the scheduler's, and the system's randomness with a seeded one."""

import os
import random
import sys
import time

from tests.server_sim.world.scheduler import SCHEDULER, SECOND_NS

BOOT_NS = 1_000 * SECOND_NS
WALL_NS = 1_800_000_000 * SECOND_NS
PROCESS_ID = 4242

real_cpu_seconds = time.process_time
_entropy = random.Random(0)


def _clock_ns(clock=None):
    return SCHEDULER.now_ns + (WALL_NS if clock == time.CLOCK_REALTIME else BOOT_NS)


def _monotonic():
    return (BOOT_NS + SCHEDULER.now_ns) / SECOND_NS


VIRTUAL = {
    time.monotonic: _monotonic,
    time.perf_counter: _monotonic,
    time.monotonic_ns: _clock_ns,
    time.perf_counter_ns: _clock_ns,
    time.clock_gettime_ns: _clock_ns,
    time.clock_gettime: lambda clock: _clock_ns(clock) / SECOND_NS,
    time.time_ns: lambda: WALL_NS + SCHEDULER.now_ns,
    time.time: lambda: (WALL_NS + SCHEDULER.now_ns) / SECOND_NS,
    time.process_time: lambda: 0.0,
    time.thread_time: lambda: 0.0,
    time.sleep: SCHEDULER.block,
    os.urandom: _entropy.randbytes,
    os.getpid: lambda: PROCESS_ID,
}
"""The replacement of each real function."""


def install():
    """Replace the real functions in every module that has imported them."""
    real_ids = {id(function) for function in VIRTUAL}
    for name, module in list(sys.modules.items()):
        if name != __name__:
            for attribute, value in list(getattr(module, "__dict__", {}).items()):
                if id(value) in real_ids:
                    setattr(module, attribute, VIRTUAL[value])
    real_seed = random.Random.seed
    random.Random.seed = lambda rng, a=None, version=2: real_seed(rng, os.urandom(16) if a is None else a, version)


def seed(number):
    SCHEDULER.rng.seed(f"delays {number}")
    _entropy.seed(f"entropy {number}")
    random.seed(number)
