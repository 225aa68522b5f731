"""The faults that change the membership, on nodes that only pretend."""

import itertools
import sys
from types import SimpleNamespace

import pytest

from raftkv.admin.cluster import Admin
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv_cli.chaos import membership
from raftkv_cli.chaos.membership import Removal, Replacement
from raftkv_cli.chaos.nemesis import Change, Kind, draw, with_changes
from raftkv_cli.chaos.nodes import Members

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGSTOP")

OLD_PID, NEW_PID = 1, 2


class Cluster:
    """Stands in for `Members`. The test sets how the leader n1 sees n2, and reads what was done to it."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.names = ["n1", "n2"]
        self.changing: set[str] = set()
        self.leaving: set[str] = set()
        self.nodes = SimpleNamespace(running={"n2": SimpleNamespace(pid=OLD_PID)})
        self.done: list[str] = []
        self.shows("follower", OLD_PID)
        monkeypatch.setattr(membership, "STEP_SECONDS", 0.0)
        monkeypatch.setattr(membership, "leader_status", lambda members: self._status)
        monkeypatch.setattr(membership, "request_change", lambda _, status, verb, what: not self.done.append(verb))

    def shows(self, role: str | None, pid: int | None = None) -> None:
        nodes = [] if role is None else [NodeStatus("n2", role, pid, membership="voter")]
        self._status = ClusterStatus("c", "n1", 1, nodes)

    def kill(self, name: str) -> None:
        self.done.append("kill")

    def wipe(self, name: str, joins: str) -> None:
        self.done.append(f"wipe and join {joins}")

    def start(self, name: str) -> None:
        self.nodes.running[name].pid = NEW_PID

    def peer_address(self, name: str) -> str:
        return "127.0.0.1:1"


def test_a_removal_repeats_lost_requests_until_the_new_process_votes(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch)
    change = Removal(cluster, "n2")
    assert change.begin()
    for seen in [("follower", OLD_PID), (None,), (None,), ("follower", OLD_PID), ("unreachable",)]:
        cluster.shows(*seen)
        assert not change.advance()
        assert cluster.changing == cluster.leaving == {"n2"}
    cluster.shows("follower", NEW_PID)
    assert change.advance()
    assert cluster.done == ["remove", "remove", "add", "add", "kill"]
    assert cluster.changing == cluster.leaving == set()


def test_a_wiped_node_is_not_recovered_before_it_was_admitted(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch)
    change = Replacement(cluster, "n2")
    assert change.begin()
    for seen in [("follower", OLD_PID), ("follower", NEW_PID), ("not_admitted", NEW_PID), ("not_admitted", NEW_PID)]:
        cluster.shows(*seen)
        assert not change.advance()
    cluster.shows("follower", NEW_PID)
    assert change.advance()
    assert cluster.done == ["kill", "wipe and join n1", "replace", "replace"]


def test_a_leader_that_has_removed_itself_has_no_status(monkeypatch: pytest.MonkeyPatch) -> None:
    """The followers still name it as their leader, but it no longer lists itself."""
    status = ClusterStatus("c", "n1", 1, [NodeStatus("n2", "follower", NEW_PID, membership="voter")])
    monkeypatch.setattr(Admin, "status", lambda admin, timeout_s: status)
    specs = {name: SimpleNamespace(name=name, client="127.0.0.1:1") for name in ("n1", "n2")}
    running = {"n1": SimpleNamespace(pid=OLD_PID, exit_code=None), "n2": SimpleNamespace(pid=NEW_PID, exit_code=None)}
    members = Members(SimpleNamespace(specs=list(specs.values()), spec=specs.get, running=running))
    members.down.clear()
    members.changing.add("n1")
    assert members.leader() == "n1"
    assert membership.leader_status(members) is None


def test_changes_come_early_and_leave_the_other_faults_of_a_seed_alone() -> None:
    actions = list(itertools.islice(with_changes(3, draw(3)), 50))
    others = [action for action in actions if isinstance(action.kind, Kind)]
    assert others == list(itertools.islice(draw(3), len(others)))
    assert {action.kind for action in actions[:7]} >= set(Change)
