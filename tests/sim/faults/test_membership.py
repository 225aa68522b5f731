"""Membership changes in the simulator happen, and stay within the fault budget."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raftkv.raft.changes import Change, begin, end
from raftkv.raft.types import Configuration, Member
from raftkv.sim.cluster import Cluster, PassedSeed, Run, simulate
from raftkv.sim.node import SimNode
from raftkv.sim.quorum import is_quorum
from tests.mutants.scenarios import CHANGES

KINDS = {"join", "remove", "replace", "promote", "demote", "reshape"}


def test_a_joint_quorum_needs_both_halves_and_excludes_replaced_members() -> None:
    """While voters change, a majority of the old ones and one of the new ones are needed."""
    members = tuple(Member(f"n{number}", number, f"n{number}:1") for number in range(1, 6))
    old = Configuration(members, ("n1", "n2", "n3"), learners=("n4", "n5"))
    joint = begin(old, Change(voters=(Member("n4"), Member("n5")), removed=("n1", "n2")))
    assert not is_quorum({"n3", "n4", "n5"}, joint)
    assert is_quorum({"n2", "n3", "n4"}, joint)
    assert is_quorum({"n4", "n5"}, end(joint))
    replaced = begin(old, Change(joining=(Member("n3", 33),)))
    assert not is_quorum({"n1", "n3"}, replaced)
    assert is_quorum({"n1", "n2"}, replaced)


@pytest.mark.long
@pytest.mark.exhaustive
def test_the_members_change_and_the_cluster_recovers() -> None:
    """A few seeds make every kind of change. Removed nodes stop, and all others end as members with equal states."""
    faults: Counter[str] = Counter()
    for seed in range(35, 39):
        cluster = Cluster(seed, Run(swarm=CHANGES))
        outcome = simulate(cluster)
        assert isinstance(outcome, PassedSeed), outcome
        assert {node.name for node in cluster.nodes} == {member.id for member in cluster.checker.members}
        faults.update(outcome.faults)
        faults["retired"] += outcome.counts.get("retired", 0)
    assert set(faults) >= KINDS | {"retired"}


@pytest.mark.long
def test_the_fault_budget_keeps_a_quorum_intact() -> None:
    """Only one of three voters may lose its data. A joining node without data does not use up that budget."""
    cluster = Cluster(
        1, Run(swarm=replace(CHANGES, fault_phase_ms=1, rates=replace(CHANGES.rates, **dict.fromkeys(KINDS, 0))))
    )
    assert isinstance(simulate(cluster), PassedSeed)
    members = cluster.faults.budget
    assert members is not None
    assert all(members.may_lose(name) for name in ("n1", "n2", "n3"))
    cluster.nodes[0].kill()
    cluster.nodes[0].replace_disk()
    assert members.may_lose("n1")
    assert not members.may_lose("n2")
    assert not members.is_sound(begin(cluster.checker.committed_configuration[1], Change(removed=("n2",))))
    assert members.is_sound(begin(cluster.checker.committed_configuration[1], Change(removed=("n1",))))


@pytest.mark.long
def test_ephemeral_nodes_replace_themselves_safely(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wiped ephemeral nodes replace themselves as soon as the leader allows it, and no rule is broken."""
    place, rates = SimNode._member_info, replace(CHANGES.rates, **dict.fromkeys(KINDS, 0), wipe=900)
    monkeypatch.setattr(SimNode, "_member_info", lambda node, identity: replace(place(node, identity), ephemeral=True))
    wiped = 0
    for seed in range(1, 4):
        outcome = simulate(Cluster(seed, Run(swarm=replace(CHANGES, rates=rates))))
        assert isinstance(outcome, PassedSeed), outcome
        wiped += outcome.faults["wipe"]
    assert wiped > 0
