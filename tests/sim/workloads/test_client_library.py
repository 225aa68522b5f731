"""The client library returns correct results while nodes fail, and the simulator catches a broken library."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftkv.client import protocol as core_module
from raftkv.client.options import SessionIndex, View, reads_request
from raftkv.client.retry import Call
from raftkv.errors import RaftkvError
from raftkv.sim.cluster import Cluster, Run, simulate
from raftkv.sim.swarm import Rates
from raftkv.sim.trace import Violation
from raftkv.sim.workloads import client_library as library_module
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import LIBRARIES, first_violation

SEEDS = 30

CROWDED = replace(
    LIBRARIES, rates=Rates(kill=300, partition=500, reset=200), load=replace(LIBRARIES.load, libraries=8, clients=0)
)
"""More library clients, fewer others and more kills, because the mutants below need rare coincidences."""


@pytest.mark.sample(4)
@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 16))
def test_the_library_returns_correct_results_under_faults(seed: int) -> None:
    """The final counters and the shared number agree with the results that the library returned."""
    cluster = Cluster(seed, Run(swarm=LIBRARIES))
    result = simulate(cluster)
    assert not isinstance(result, Violation), str(result)
    assert sum(library.answered for library in cluster.workload.libraries) > 0
    assert sum(library.counted for library in cluster.workload.libraries) > 0


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(1, 6))
def test_a_queue_is_consumed_under_faults(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """No element is lost or delivered twice in a workload of pushes and pops."""
    queue_only(monkeypatch)
    cluster = Cluster(seed, Run(swarm=CROWDED))
    result = simulate(cluster)
    assert not isinstance(result, Violation), str(result)
    assert sum(len(library.popped) for library in cluster.workload.libraries) > 0


def queue_only(patch: pytest.MonkeyPatch) -> None:
    """Make the library clients use only the queue."""
    patch.setattr(library_module, "QUEUED", 1.0)
    patch.setattr(library_module, "TRANSACTIONS", 0.0)


@pytest.mark.long
def test_the_simulator_catches_a_pop_under_a_new_number(monkeypatch: pytest.MonkeyPatch) -> None:
    """What was taken under the first is lost."""
    queue_only(monkeypatch)
    retry_under_a_new_number(monkeypatch)
    violation = first_violation(CROWDED, SEEDS)
    assert violation is not None
    assert violation.rule in ("blocking pops", "definite refusal", "exactly once")


@pytest.mark.long
def test_the_simulator_catches_a_stale_session_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that is behind has less than the program has written."""
    request = reads_request

    def faulty(view: View, seen: SessionIndex) -> tuple[bytes, ...]:
        return (b"RAFTKV.READ", b"local") if view.reads == "session" else request(view, seen)

    monkeypatch.setattr(core_module, "reads_request", faulty)
    violation = first_violation(CROWDED, SEEDS)
    assert violation is not None
    assert violation.rule == "counters"


@pytest.mark.long
def test_one_seed_is_one_run_of_a_library() -> None:
    """What the library does is a function of the seed."""
    first, again = (run_seed(3, Run(swarm=LIBRARIES)) for _ in range(2))
    assert first == again


def retry_under_a_new_number(patch: pytest.MonkeyPatch) -> None:
    """A retried command gets a new sequence number."""
    request = Call.next_request

    def faulty(self: Call, wait_s: float = 0.0) -> tuple[bytes, int]:
        for item in self._items:
            if item.open:
                item.number = None
        return request(self, wait_s)

    patch.setattr(Call, "next_request", faulty)


def reuse_an_uncertain_number(patch: pytest.MonkeyPatch) -> None:
    """The sequence number of a command that may still take effect is reused for another."""

    def faulty(self: Call) -> None:
        numbers = [
            item.number for item in self._items if item.number is not None and isinstance(item.outcome, RaftkvError)
        ]
        if numbers and self._session is not None:
            self._session.release_from(min(numbers))

    patch.setattr(Call, "finish_session", faulty)


@pytest.mark.parametrize(
    "plant", [retry_under_a_new_number, reuse_an_uncertain_number], ids=lambda plant: plant.__name__
)
def test_the_simulator_catches_a_broken_library(
    monkeypatch: pytest.MonkeyPatch, plant: Callable[[pytest.MonkeyPatch], None]
) -> None:
    plant(monkeypatch)
    violation = first_violation(CROWDED, SEEDS)
    assert violation is not None
    assert violation.rule in {
        "blocking pops", "counters", "definite refusal", "exactly once", "known errors", "no failure", "transactions"
    }  # fmt: skip
