"""`raftkv member` beside nodes without a client port, and when it is repeated."""

import json
from contextlib import closing
from itertools import repeat

import pytest
from click.testing import CliRunner

from raftkv import Node
from raftkv.admin import completion
from raftkv.admin.reporter import SILENT
from raftkv.codec.status import ClusterStatus, NodeReport, NodeStatus
from raftkv.errors import ReplyError, Uncertain
from raftkv.raft.membership import Membership
from raftkv.raft.types import Configuration, Member, SnapshotMeta
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from tests.embedded.sites import SECRET, site_at
from tests.waiting import wait_until


class Mixed:
    """Three embedded voters. Only the leader n1 has a client port."""

    def __init__(self, site):
        self.server = f"{HOST}:{Ports.free(1).client[0]}"
        self.nodes = {
            name: site.node(name, cluster=site.peers, client=client, election_timeout_ms=1000, grows=True).start(
                serving=False
            )
            for name, client in (("n1", self.server), ("n2", None), ("n3", None))
        }
        self.lead("n1")

    def run(self, line):
        return CliRunner().invoke(main, [*line.split(), "--server", self.server])

    def lead(self, name):
        node = self.nodes[name]
        wait_until(f"{name} to lead", lambda: node.is_leader or not self.run(f"leader transfer --to {name}").exit_code)
        for one in self.nodes.values():
            one.client.set("leader", name)
        wait_until("all voters to count", lambda: len(node.status().counting_voters) == 3)

    def voters(self):
        self.nodes["n2"].client.set("caught up", 1)
        return self.nodes["n2"].status().voters


@pytest.fixture
def mixed(tmp_path):
    with site_at(tmp_path) as site:
        yield Mixed(site)


@pytest.mark.long
@pytest.mark.parametrize("change", ["remove n3", "demote n1"])
def test_a_change_succeeds_beside_nodes_without_a_client_port(mixed, change):
    done = mixed.run(f"member {change}")
    assert done.exit_code == 0, done.output
    assert mixed.voters() == [name for name in mixed.nodes if name not in change]


@pytest.mark.long
def test_removing_the_last_node_with_a_client_port_is_never_reported_as_a_failure(mixed):
    """That node may stop before it can confirm the change."""
    done = mixed.run("member remove n1")
    assert done.exit_code == 0 or (done.exit_code, "node.status()" in done.output) == (3, True), done.output
    assert mixed.voters() == ["n2", "n3"]


@pytest.mark.long
def test_the_autopilot_is_paused_beside_nodes_without_a_client_port(mixed):
    assert mixed.run("autopilot pause").exit_code == 0
    assert json.loads(mixed.run("autopilot status --json").stdout)["paused"]


@pytest.mark.long
def test_commands_reach_a_leader_without_a_client_port_through_another_node(mixed):
    mixed.lead("n2")
    assert json.loads(mixed.run("autopilot status --json").stdout)["leader"] == "n2"
    assert [row["client"] for row in json.loads(mixed.run("member list --json").stdout)] == [mixed.server, None, None]
    follower = mixed.nodes["n1"]
    with pytest.raises(ReplyError, match="not a member"):
        follower.client.execute("RAFTKV.CHANGE", follower.status().configuration, "promote", "n9")
    done = mixed.run("member demote n3")
    assert (done.exit_code, mixed.voters()) == (0, ["n1", "n2"]), done.output


@pytest.mark.long
def test_the_leader_does_not_advise_emptying_a_healthy_node(mixed):
    leader = mixed.nodes["n1"]
    for name in ("n1", "n2"):
        with pytest.raises(ReplyError, match="is needed") as refused:
            leader.client.execute("RAFTKV.CHANGE", leader.status().configuration, "replace", name)
        assert "empty" not in str(refused.value)


@pytest.mark.long
def test_a_standby_that_has_left_can_still_be_removed_but_an_unknown_name_cannot(mixed):
    leader = mixed.nodes["n1"]
    peer, contact = f"{HOST}:{Ports.free(1).peer[0]}", leader.status().node("n1").peer
    with Node(None, name="web", client=None, peer=peer, join=contact, standby=True, secret=SECRET):
        pass
    wait_until("the standby to leave", lambda: len(leader.status().nodes) == 3)
    done = mixed.run("member remove web")
    assert (done.exit_code, done.stdout) == (0, "done; voters: n1, n2, n3\n")
    assert mixed.run("member remove web n9").exit_code == 1
    assert (mixed.run("member remove web n3").exit_code, mixed.voters()) == (0, ["n1", "n2"])


@pytest.mark.long
def test_replacing_a_node_that_gave_up_its_vote_waits_until_it_votes(mixed, tmp_path):
    leader = mixed.nodes["n1"]
    peer, contact = f"{HOST}:{Ports.free(1).peer[0]}", leader.status().node("n1").peer
    settings = {"name": "web", "client": None, "peer": peer, "join": contact, "secret": SECRET}
    with Node(None, **settings):
        wait_until("web to vote", lambda: "web" in leader.status().counting_voters)
    wait_until("web to give up its vote", lambda: "web" not in leader.status().voters)
    with closing(Node(tmp_path / "web", **settings).start(serving=False)):
        wait_until("the replacement", lambda: not mixed.run("member replace web").exit_code)
        assert "web" in leader.status().voters


def test_a_former_standby_is_known_after_log_compaction():
    alone = Configuration((Member("n1"),), ("n1",))
    visited = Configuration((Member("n1"), Member("web")), ("n1",), learners=("web",), standbys=("web",))
    membership = Membership(SnapshotMeta(0, 0, alone), ((2, visited), (3, alone)))
    for index in (5, 9):
        membership.compact(index)
        assert membership.recent_standbys() == ["web"]


def test_a_lagging_follower_does_not_prove_that_a_change_was_lost():
    nodes = [NodeStatus("n1", "leader", committed=9), NodeStatus("n2", "follower", committed=4)]
    lagging, current = (ClusterStatus("c", "n1", 1, nodes, at, report=NodeReport(name="n2")) for at in (1, 8))
    assert completion.await_change(iter([lagging, current]).__next__, 7, [("remove", "n3")], 60) == current


def test_replace_does_not_wait_for_a_node_that_has_lost_its_data_again(monkeypatch):
    monkeypatch.setattr(completion, "CHANGE_TIMEOUT_S", 0.01)
    status = ClusterStatus("c", "n1", 1, [NodeStatus("n2", "not_admitted", membership="learner")])
    with pytest.raises(Uncertain):
        completion.await_votes(repeat(status, 5).__next__, status, ["n2"], SILENT)
