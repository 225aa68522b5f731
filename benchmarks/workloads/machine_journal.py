"""Whether a `Machine` gets slower with the number of its past calls. Its state needs a typed snapshot."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import field
from decimal import Decimal
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from raftkv import Machine, Node, command
from raftkv.net.loopback import HOST, Ports
from raftkv_bench.results import Recorder

TITLE: Final = "Age of a machine"
_STEPS: Final = ("opening", "a failing command")
_RUNNING: Final = "while the writer runs"
_CLOSED: Final = "after the writer has closed"
_RATIO: Final = "{} {}: CPU time after 100 times the calls"
RATIOS: Final = [_RATIO.format(step, moment) for moment in (_RUNNING, _CLOSED) for step in _STEPS]
_THREADS: Final = 32
_SAMPLES: Final = 7
_TIMEOUT_SECONDS: Final = 600


class Shop(Machine):
    """The last 100 orders, in untyped dicts."""

    orders: dict[int, dict[str, Any]] = field(default_factory=dict)

    @command
    def place(self, number: int) -> None:
        """Store an order, or raise if its number is negative."""
        if number < 0:
            raise LookupError(number)
        self.orders[number % 100] = {"customer": UUID(int=number), "price": Decimal(number), "shelf": (1, number)}


def measure(directory: Path, recorder: Recorder, *, calls: int) -> None:
    """Compare a machine that has had that many `calls` with one that has had 100 times as many."""
    counts = calls, 100 * calls
    with Node(directory / "machine", client=None, peer=f"{HOST}:{Ports.free(1).peer[0]}") as node:
        with ExitStack() as writers, ThreadPoolExecutor(_THREADS) as pool:
            for count in counts:
                shop = writers.enter_context(Shop.replicated(node, str(count))).within(_TIMEOUT_SECONDS)
                list(pool.map(shop.place, range(count)))
            _compare(node, counts, _RUNNING, recorder)
        _compare(node, counts, _CLOSED, recorder)


def _compare(node: Node, counts: tuple[int, int], moment: str, recorder: Recorder) -> None:
    with ExitStack() as readers:  # they stay open, because closing one would save a snapshot for the next
        samples = [{count: _sample(node, str(count), readers) for count in counts} for _ in range(_SAMPLES)]
    for number, step in enumerate(_STEPS):
        medians_s = [statistics.median(sample[count][number] for sample in samples) for count in counts]
        for count, median_s in zip(counts, medians_s, strict=True):
            recorder.figure(f"{step} {moment}, {count:,} calls: CPU time", 1e3 * median_s, "ms")
        recorder.figure(_RATIO.format(step, moment), medians_s[1] / medians_s[0], "")


def _sample(node: Node, name: str, readers: ExitStack) -> tuple[float, float]:
    """Return the CPU seconds of opening the machine, and of a failing command in all its open copies."""
    began_s = time.process_time()
    shop = readers.enter_context(Shop.replicated(node, name, timeout=_TIMEOUT_SECONDS))
    opened_s = time.process_time()
    with suppress(LookupError):
        shop.within(_TIMEOUT_SECONDS).place(-1)
    return opened_s - began_s, time.process_time() - opened_s
