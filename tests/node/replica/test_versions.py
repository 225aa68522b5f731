"""When a leader raises the machine version, and which nodes it refuses. See also tests/sim/faults/test_upgrades.py."""

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from raftkv.codec.peer_messages import Announce, Health, Verdict
from raftkv.errors import UnknownFormat
from raftkv.kv.state_machine import KvMachine
from raftkv.node.membership.join import JoinProtocol, MemberInfo
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.versions import REPORT_LIFETIME_MS, REPORT_WAIT_MS
from raftkv.raft.changes import Change
from raftkv.raft.messages import AppendResponse, Heartbeat
from raftkv.raft.types import Entry, EntryKind, Member
from raftkv.sim.cluster import Cluster, Run, simulate
from raftkv.sim.swarm import Rates
from tests.kv.driver import batch
from tests.node.replica.single_replica import SingleReplica
from tests.sim.scenarios import COMPACTING, swarm_with

OLD = Health((), 0, 0, None, "")
"""What release 0.1.0 reports."""
NEW = replace(OLD, machine_version=2, allowed_version=2)
HOLDING = replace(NEW, allowed_version=1)


class Leader(SingleReplica):
    """n1, just elected. Its log ends with a batch of `version`, or has no batch; with `settled` it has applied all of it."""

    def __init__(self, version=1, limit=None, settled=True, oldest=1):
        first = (
            Entry(1, 1, EntryKind.NOOP, b"")
            if version is None
            else Entry(1, 1, EntryKind.BATCH, batch([], 1_000, version))
        )
        super().__init__([first], settings=ReplicaSettings(max_machine_version=limit, oldest_live_version=oldest))
        self.versions = self.replica.versions
        self.lead()
        if settled:
            self.replicate()

    def replicate(self):
        self.persist()
        raft = self.replica.raft
        for number in (2, 3):
            self.replica.receive(f"n{number}", AppendResponse(f"n{number}", "n1", raft.term, number, raft.last_index))
        self.persist()

    def hear(self, **reports):
        for node, report in reports.items():
            self.replica.receive(node, report)

    def announce(self, version):
        """The answer to n4, which asks to join."""
        answers = []
        admission = JoinProtocol(
            self.replica,
            MemberInfo(incarnation=1, peer_address="host:1"),
            lambda node, value: answers.append(value),
            None,
        )
        admission.on_announce("n4", Announce(4, "host:4", joins=True, machine_version=version))
        return answers[0]


@pytest.mark.parametrize(
    ("report", "limit", "obstacle"),
    [
        (OLD, None, "upgrade raftkv on n3"),
        (HOLDING, None, "max_machine_version on n3"),
        (NEW, 1, "max_machine_version on n1"),
        (NEW, None, None),
    ],
)
def test_one_member_holds_the_version_back(report, limit, obstacle):
    """The refusal of a newer command names it."""
    leader = Leader(limit=limit)
    leader.hear(n2=NEW, n3=report)
    if obstacle is None:
        assert (leader.versions.batch_version(), leader.versions.raise_is_due, leader.versions.obstacles(2)) == (
            2,
            True,
            None,
        )
    else:
        assert (leader.versions.batch_version(), leader.versions.raise_is_due) == (1, False)
        assert leader.versions.obstacles(2).endswith(obstacle)


def test_a_standby_counts_from_the_moment_it_is_proposed():
    """The configuration need not be committed: it precedes the raising entry in the log."""
    leader = Leader()
    leader.hear(n2=NEW, n3=NEW)
    leader.replica.propose_change(Change(standbys=(Member("n4", 4, "host:4"),)))
    assert leader.versions.batch_version() == 1
    leader.hear(n4=NEW)
    assert leader.versions.batch_version() == 2


def test_the_version_does_not_rise_while_a_recovery_awaits_a_node():
    leader, awaited = Leader(), ["n4"]
    leader.versions.awaited = lambda: awaited
    leader.hear(n2=NEW, n3=NEW)
    assert (leader.versions.batch_version(), leader.versions.raise_is_due) == (1, False)
    awaited.clear()
    assert leader.versions.batch_version() == 2


def test_a_report_ends_with_its_connection():
    """The next process of that member may be the old release."""
    leader = Leader()
    leader.hear(n2=NEW, n3=NEW)
    leader.replica.peer_lost("n3")
    assert leader.versions.batch_version() == 1


def test_a_report_expires():
    """A partition can hide that the connection has ended."""
    leader = Leader()
    leader.hear(n3=NEW)
    leader.versions.tick(2 * REPORT_LIFETIME_MS)
    leader.hear(n2=NEW)
    assert leader.versions.batch_version() == 1
    assert leader.versions.obstacles(2).endswith("missing n3")


def test_a_report_of_another_incarnation_does_not_count():
    """The member itself may still exist, with the old release."""
    leader = Leader()
    leader.hear(n2=replace(NEW, incarnation=2), n3=replace(NEW, incarnation=33))
    assert leader.versions.batch_version() == 1


def test_a_node_that_lost_its_directory_names_itself_as_missing():
    """As the others do. Otherwise its clients would wait for a version that never comes, instead of falling back."""
    node = Leader()
    node.versions.tick(2 * REPORT_WAIT_MS)
    node.hear(n2=NEW, n3=NEW)
    assert node.versions.obstacles(2) is None
    node.replica.raft.incarnation += 10
    assert node.versions.obstacles(2) == "restart, replace or remove the missing n1"


def test_a_new_leader_waits_until_it_knows_the_version_of_its_log():
    """Its log may hold a raising entry that it has not applied."""
    leader = Leader(version=2, settled=False)
    leader.hear(n2=NEW, n3=OLD)
    assert leader.versions.batch_version() is None
    leader.replicate()
    assert leader.versions.batch_version() == 2


def test_a_new_leader_admits_no_old_node_before_it_knows_the_version_of_its_log():
    """The node is told to wait, and then refused."""
    leader = Leader(version=2, settled=False)
    waiting = leader.announce(1)
    assert waiting.verdict is Verdict.WAIT
    assert "version" in waiting.reason
    leader.replicate()
    assert leader.announce(1).verdict is Verdict.REFUSED


def test_a_proposed_raise_binds_the_leader():
    """Before the entry is applied, later batches keep the version and an old node is refused."""
    leader = Leader()
    leader.hear(n2=NEW, n3=NEW)
    leader.versions.proposed(leader.versions.batch_version())
    leader.replica.peer_lost("n3")
    assert leader.versions.batch_version() == 2
    refusal = leader.announce(1)
    assert refusal.verdict is Verdict.REFUSED
    assert "upgrade raftkv on n4" in refusal.reason
    assert leader.announce(2).verdict is Verdict.MEMBER


def test_an_old_node_may_join_a_cluster_at_version_1():
    """It then holds the version back."""
    leader = Leader()
    leader.hear(n2=NEW, n3=NEW)
    assert leader.announce(1).verdict is Verdict.MEMBER
    assert leader.versions.batch_version() == 1


def test_a_node_below_the_oldest_live_version_is_refused_before_the_cluster_has_reached_it():
    assert "upgrade raftkv on n3" in Leader(oldest=2).versions.objection("n3", 1)


def test_a_member_that_holds_the_cluster_below_the_oldest_live_version_is_refused():
    """The refusal outlasts the connection, but not for good, because the member may have been restarted."""
    node = Leader(oldest=2)
    node.hear(n2=NEW, n3=HOLDING)
    node.replica.peer_lost("n3")
    assert node.versions.objection("n2", 2) is None
    assert "set max_machine_version to 2 on n3" in str(node.versions.objection("n3", 2))
    node.versions.tick(2 * REPORT_LIFETIME_MS)
    assert node.versions.objection("n3", 2) is None


@pytest.mark.parametrize(("own", "reported"), [(2, 1), (1, 2)])
def test_a_hold_that_the_cluster_has_passed_is_no_reason_for_a_refusal(own, reported):
    node = Leader(version=own, oldest=2)
    node.hear(n3=replace(HOLDING, applied_version=reported))
    assert node.versions.objection("n3", 2) is None


def test_a_new_cluster_delays_its_first_batch_for_missing_reports():
    """It does so only briefly, and not for a member that is known to be old."""
    leader = Leader(version=None)
    leader.hear(n2=NEW)
    assert (leader.versions.batch_version(), leader.versions.obstacles(2)) == (None, None)
    leader.hear(n3=OLD)
    assert leader.versions.batch_version() == 1
    leader.replica.peer_lost("n3")
    leader.versions.tick(REPORT_WAIT_MS)
    assert leader.versions.batch_version() == 1


def test_a_lagging_node_does_not_refuse_what_the_cluster_knows():
    """Another member has applied version 2, so this node's own limit no longer matters."""
    leader = Leader(limit=1)
    leader.hear(n2=replace(NEW, applied_version=2))
    assert leader.versions.obstacles(2) is None


def test_a_node_without_a_leader_does_not_know_the_version_of_the_cluster():
    node = SingleReplica([Entry(1, 1, EntryKind.NOOP, b"")])
    node.replica.receive("n2", NEW)
    assert node.replica.versions.current is None


@pytest.mark.parametrize(("reported", "current"), [(None, None), (1, None), (10, 10)])
def test_an_empty_follower_takes_the_version_from_its_leader(reported, current):
    node = SingleReplica([Entry(1, 1, EntryKind.NOOP, b"")])
    node.replica.receive("n2", Heartbeat("n2", "n1", 1, 2, 0, 1))
    if reported:
        node.replica.receive("n2", replace(NEW, applied_version=reported))
    assert node.replica.versions.current == current


def test_a_new_leader_knows_the_version_once_it_has_applied_its_log():
    leader = Leader(version=2, settled=False)
    assert leader.versions.current is None
    leader.replicate()
    assert leader.versions.current == 2


def test_a_limit_below_the_version_in_force_is_logged_once_and_ignored():
    """The node goes on at the cluster's version."""
    with capture_logs() as events:
        leader = Leader(version=2, limit=1)
        leader.tick(2)
    assert leader.versions.batch_version() == 2
    assert [event["event"] for event in events].count("version_limit_ignored") == 1


@pytest.mark.long
def test_a_snapshot_of_an_unknown_version_stops_the_node(monkeypatch):
    """The error says why. Here n3 can apply version 1 only from the moment that it needs a snapshot."""
    cluster = Cluster(1, Run(swarm=swarm_with(Rates(), tuning=COMPACTING, fault_phase_ms=1_200)))
    node = cluster.machines[2]
    failures = []

    def restart():
        node.start()
        node.replica._store._make_machine = lambda store: KvMachine(store, supported_version=1)

    def stop(error):
        failures.append(error)
        raise InterruptedError

    monkeypatch.setattr(node, "_fail", stop)
    cluster.faults.left_out.add(node.name)
    cluster.schedule.after(400_000, node.kill)
    cluster.schedule.after(1_100_000, restart)
    simulate(cluster)
    assert isinstance(failures[0], UnknownFormat)
    assert "snapshot" in str(failures[0])
