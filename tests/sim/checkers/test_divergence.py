"""A diverged replica is detected by its digest, quarantined and rebuilt, and no other replica is."""

import pytest
from msgspec.structs import replace

from raftkv.codec.peer_messages import SnapshotOffer
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.types import SnapshotMeta
from raftkv.sim.checkers.divergence import DIVERGED_ROW, DivergenceChecker
from raftkv.sim.cluster import Cluster, Run, simulate
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.env.clock import Schedule
from raftkv.sim.liveness import compare_states
from raftkv.sim.node import SimNode
from raftkv.sim.swarm import Rates, Swarm
from raftkv.sim.trace import Violation
from tests.sim.scenarios import swarm_with

OFTEN = swarm_with(Rates(diverge=150))
SHORT = swarm_with(Rates(), fault_phase_ms=300)


def _cluster(seed: int, swarm: Swarm) -> Cluster:
    cluster = Cluster(seed, Run(swarm=swarm, whole_trace=True))
    result = simulate(cluster)
    assert not isinstance(result, Violation), str(result)
    return cluster


def _who(cluster: Cluster, what: str) -> list[str]:
    """Return the nodes at which the trace records the event `what`, in order."""
    return [line.split()[2] for line in cluster.trace.lines() if what in line]


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(1, 4))
def test_a_node_that_miscalculates_is_found_and_rebuilt(seed: int) -> None:
    """Without other faults, a leader reports each divergence, and the node is quarantined and gets a snapshot."""
    cluster = _cluster(seed, OFTEN)
    strayed = _who(cluster, "FAULT diverge")
    assert len(strayed) > 3
    assert set(_who(cluster, " fenced  ")) == set(strayed)
    for what in ("replicas_differ", "fenced", "snapshot_installed"):
        assert cluster.trace.counts[what] >= len(strayed)
    assert cluster.checker.probes.hits["quarantine-minority"] == cluster.trace.counts["replicas_differ"]


@pytest.mark.long
def test_leaders_miscalculate_too() -> None:
    """Some of those that are found lead, and find it out themselves."""
    lines = _cluster(1, OFTEN).trace.lines()
    assert any(" fenced  " in line and " leads term" not in line for line in lines)


@pytest.mark.long
def test_a_diverged_state_is_never_sent_to_a_peer() -> None:
    """A diverged node is wiped instead of sending a snapshot. A correct node sends it."""
    cluster = _cluster(1, SHORT)
    wrong, right, other = cluster.nodes
    wrong.replica.machine._position = replace(wrong.replica.machine.position, digest=b"wrong")
    cluster.checker.divergence.computed(wrong.name, b"right", b"wrong", True)
    for node, sent in ((wrong, False), (right, True)):
        message = InstallSnapshot(node.name, other.name, 0, 1, SnapshotMeta())  # stale, whichever node leads
        assert node.send(other.name, SnapshotOffer("snapshot", message, ())) is sent
    cluster.schedule.run_until(cluster.schedule.now_us + 1_000)
    assert [node.wiped for node in cluster.nodes] == [True, False, False]
    assert not wrong.alive


@pytest.mark.long
def test_a_row_that_is_left_over_is_noticed() -> None:
    """Equal digests do not hide rows that differ."""
    cluster = _cluster(1, SHORT)
    compare_states(cluster.nodes, cluster.checker.model)
    cluster.nodes[1].replica.machine._store.write({DIVERGED_ROW: b"wrong"})
    with pytest.raises(Violation, match="the rows are not"):
        compare_states(cluster.nodes, cluster.checker.model)


def _checker() -> DivergenceChecker:
    return DivergenceChecker(Probes(Schedule(), {}))


def test_a_state_computed_from_a_diverged_one_is_diverged() -> None:
    """An entry applied to a diverged state gives a diverged state; applied to a correct state, it does not."""
    diverged = _checker()
    diverged.computed("n1", b"0", b"1", False)
    diverged.computed("n2", b"0", b"wrong 1", True)
    diverged.computed("n2", b"wrong 1", b"wrong 2", False)
    diverged.computed("n1", b"1", b"2", False)
    assert [diverged.has_diverged(digest) for digest in (b"0", b"1", b"2", b"wrong 1", b"wrong 2")] == [
        False,
        False,
        False,
        True,
        True,
    ]


def test_only_a_diverged_node_may_be_quarantined_or_differ() -> None:
    """Replicas may differ only after a miscalculation, and only the node that made it may be quarantined."""
    diverged = _checker()
    with pytest.raises(Violation, match="no machine has miscalculated"):
        diverged.replicas_differ("n1")
    diverged.computed("n2", b"0", b"wrong", True)
    diverged.replicas_differ("n1")
    diverged.quarantined("n2")
    diverged.check_origin("n2")
    with pytest.raises(Violation, match="quarantine"):
        diverged.quarantined("n3")
    with pytest.raises(Violation, match="received a diverged state"):
        diverged.check_origin("n3")


@pytest.mark.long
def test_a_crash_cancels_a_pending_divergence() -> None:
    """A miscalculation that has not happened when a node dies does not happen in its next life."""
    cluster = _cluster(1, SHORT)
    node: SimNode = cluster.nodes[0]
    node.inject_divergence = lambda index: None
    assert node.impaired
    node.kill()
    node.start()
    assert node.inject_divergence is None
    assert not node.impaired
