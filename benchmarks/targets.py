"""What raftkv sets out to reach with three durable nodes on one machine of two processors, and how a run stands by that.

A target is judged by the medians of one run, and only where the run has all its figures. Where it has them of the sketch too, that is
told beside it: it shows about what Python leaves of a target before anything is done for safety. It is no proof, for a program may be
quicker than the sketch.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from raftkv.server.settings import Limits
from raftkv_bench.results import Figure, Results
from raftkv_bench.tables import REFERENCE, Table, number
from raftkv_bench.workloads import embedded, isolation

SKETCH: Final = "sketch"
BESIDE_REDIS: Final = "What consensus costs"
_UNBATCHED: Final = "PySyncObj without batches"


class Row(NamedTuple):
    """A row of the tables."""

    chapter: str
    label: str


class Target(NamedTuple):
    """raftkv's figure in `row` is to be `side` `bound`: in its unit, or as a multiple of the figure `of` a system. That is in the same row,
    or in `of_row`."""

    what: str
    row: Row
    side: Literal["at least", "at most"]
    bound: float
    of: str = ""
    of_row: Row | None = None

    def is_met_by(self, value: float) -> bool:
        """Whether `value` will do."""
        return value >= self.bound if self.side == "at least" else value <= self.bound


_SET_1000: Final = Row("SET and GET", "SET, 1,000 clients")
_PIPELINED: Final = Row("Pipelined", "SET, 64 clients x 32")
_DICT: Final = "A dict in the program"
_OUTSTANDING: Final = Row(_DICT, "writes, 1,000 outstanding")

TARGETS: Final = (
    Target("SET, 1 client", Row("SET and GET", "SET, 1 client"), "at least", 1.3, "etcd"),
    Target("SET, 1 client: p50", Row("SET and GET", "SET: p50, 1 client"), "at most", 1, "etcd"),
    Target("SET, 64 clients", Row("SET and GET", "SET, 64 clients"), "at least", 2.5, "etcd"),
    Target("SET, 1,000 clients", _SET_1000, "at least", 3, "etcd"),
    Target("pipelined SET, beside 1,000 clients there", _PIPELINED, "at least", 8, "etcd", _SET_1000),
    Target("GET, 1,000 clients", Row("SET and GET", "GET, 1,000 clients"), "at least", 4, "etcd"),
    Target("SET, 50 clients", Row(BESIDE_REDIS, "SET, 50 clients"), "at least", 0.5, "Redis"),
    Target("pipelined SET", Row(BESIDE_REDIS, "SET, 50 clients x 32"), "at least", 0.35, "Redis"),
    *(Target("dict, 1,000 writes outstanding", _OUTSTANDING, "at least", 3, mode) for mode in embedded.MODES),
    Target("dict, one write: p50", Row(_DICT, "one write after the other, p50"), "at most", 1, _UNBATCHED),
    Target("dict, reads", Row(_DICT, "reads in one thread"), "at least", 300_000),
    Target("leader killed: median pause", Row("Leader killed", "no write for, median"), "at most", 100),
    Target("leader killed: slowest write", Row("Leader killed", "slowest write, with its tries"), "at most", 1_000),
    Target("leader stopped: slowest write", Row("Leader stopped", "slowest write, with its tries"), "at most", 100),
    Target("restart, a million keys", Row("Growth", "restart, 1,000,000 keys"), "at most", 1),
    Target("restart, ten million keys", Row("Growth", "restart, 10,000,000 keys"), "at most", 1),
    Target("checkpoint, a million keys", Row("Checkpoints", "one checkpoint takes, 1,000,000 keys"), "at most", 100),
    Target(
        "slowest request beside checkpoints",
        Row("Checkpoints", "a checkpoint a second: slowest, 1,000,000 keys"),
        "at most",
        20,
    ),
    Target("an empty follower catches up", Row("An empty follower", "an empty follower catches up"), "at least", 50),
    Target(
        "SET, ten million keys, beside ten thousand",
        Row("Growth", "SET, 64 clients, 10,000,000 keys"),
        "at least",
        0.7,
        REFERENCE,
        Row("Growth", "SET, 64 clients, 10,000 keys"),
    ),
    Target("memory, a million keys", Row("Growth", "most memory of a server, 1,000,000 keys"), "at most", 250),
    Target("memory, ten million keys", Row("Growth", "most memory of a server, 10,000,000 keys"), "at most", 250),
    Target(
        "memory beside any neighbour",
        Row(isolation.TITLE, isolation.ALL),
        "at most",
        250 + round(2 * Limits().max_bytes_in_flight / 1e6),
    ),
    Target("idle: memory", Row("Idle", "largest server"), "at most", 60),
    Target("idle: processor", Row("Idle", "busiest server"), "at most", 1),
)


def target_tables(results: Results) -> list[Table]:
    """One table of the targets of which `results` tell, or none."""
    figures = {(Row(figure.chapter, figure.label), figure.system): figure for figure in results.figures}
    rows = [row for target in TARGETS if (row := _judged(target, figures)) is not None]
    return [Table("Targets", ["target", REFERENCE, "", SKETCH], rows)] if rows else []


def _judged(target: Target, figures: dict[tuple[Row, str], Figure]) -> list[str] | None:
    own, sketch = figures.get((target.row, REFERENCE)), figures.get((target.row, SKETCH))
    if own is None:
        return None
    unit, divisor, divisors = own.unit, 1.0, [1.0]
    if target.of:
        other = figures.get((target.of_row or target.row, target.of))
        if other is None or not all(other.values):
            return None
        unit, divisor, divisors = f"x {target.of}", other.median, other.values
    value = own.median / divisor
    close = target.is_met_by(min(own.values) / max(divisors)) != target.is_met_by(max(own.values) / min(divisors))
    verdict = ("met" if target.is_met_by(value) else "MISSED") + " ~" * close
    beside = "" if sketch is None else number(sketch.median / divisor)
    return [target.what, unit, f"{target.side} {target.bound:,}", number(value), verdict, beside]
