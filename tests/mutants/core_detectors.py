"""The detectors of the Raft core's mutants: its own tests, its golden traces, and its randomized runs."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.mutants.mutant import Checks
from tests.raft import script
from tests.raft.churn import CHURN_SEEDS, churn
from tests.raft.schedule import SCHEDULE_SEEDS, seeded

DIVERGED = (
    "log matching",
    "state machine safety",
    "verified",
    "majority",
    "leader completeness",
    "invariant",
    "no failure",
)
"""The simulator's violations which show that nodes have committed different entries, or are about to."""


def core_checks(*checks: Callable[[], None]) -> Checks:
    """Return a detector of tests and traces, all of which must fail."""
    return Checks(checks, name="checks of the core")


def trace(name: str) -> Callable[[], None]:
    """Return a check that the core produces the golden trace `name`."""
    return partial(golden_trace, name)


def golden_trace(name: str) -> None:
    _, differences = script.run((Path(script.__file__).parent / "traces" / f"{name}.txt").read_text(encoding="utf-8"))
    assert not differences


def schedules() -> None:
    """Run random schedules on three and five nodes."""
    for seed in range(4 * len(SCHEDULE_SEEDS)):
        for nodes in (3, 5):
            seeded(seed, nodes)


def churns() -> None:
    """Run random schedules in which the membership changes."""
    for seed in CHURN_SEEDS:
        churn(seed)


RANDOM_RUNS = Checks((schedules,), name="random runs of the core")
CHURN = Checks((churns,), name="random runs with changes")
