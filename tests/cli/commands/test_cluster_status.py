"""How commands read the cluster status and wait for a membership change."""

from types import SimpleNamespace

import msgspec
import pytest

from raftkv.admin import completion
from raftkv.admin.cluster import Admin
from raftkv.admin.shards import add
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.errors import ReplyError, Unavailable, Uncertain
from raftkv_cli.reporter import TerminalReporter
from tests.cli.fake_node import FakeNode, bulk

ADMIN = Admin("127.0.0.1:1", TerminalReporter())


def test_a_leader_that_was_removed_is_none(monkeypatch: pytest.MonkeyPatch) -> None:
    """A removed leader that has no successor yet does not count as the leader."""
    node = NodeStatus("n1", "follower", 1, "127.0.0.1:1", "127.0.0.1:2", 1, 1, 1, None, 0)
    answer = msgspec.json.encode(ClusterStatus("c", "n3", 1, [node]))
    monkeypatch.setattr(Admin, "_answers", lambda *arguments, timeout_s: iter([(node.client, answer)]))
    assert ADMIN.status().leader is None
    with pytest.raises(Unavailable, match="no leader at present"):
        ADMIN.leader_status()


def test_a_leader_whose_address_is_not_known_yet_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that has just started or moved hears from the leader before it has connected to it."""
    nodes = [NodeStatus("n2", "leader", 1, client, "h:2", 1, 1, 1, None, 0) for client in (None, "h:1", "h:1")]
    replies = iter([("h:1", msgspec.json.encode(ClusterStatus("c", "n2", 1, [node]))) for node in nodes])
    monkeypatch.setattr(Admin, "_answers", lambda *arguments, timeout_s: replies)
    assert ADMIN.leader_status().leader == "n2"


def test_a_node_that_is_cut_off_is_not_taken_for_all() -> None:
    """A node that knows a leader is preferred to one that does not."""
    node = NodeStatus("n2", "leader", 1, "127.0.0.1:1", "127.0.0.1:2", 1, 1, 1, None, 0)

    def knowing(leader: str | None) -> FakeNode:
        status = msgspec.json.encode(ClusterStatus("c", leader, 1, [node]))
        refusal = b"-CLUSTERDOWN there is no leader\r\n"
        return FakeNode(
            lambda request: (
                bulk(status) if request[0] == b"RAFTKV.STATUS" else refusal if leader is None else b"+OK\r\n"
            )
        )

    with knowing(None) as alone, knowing("n2") as other:
        assert Admin(f"{alone.address},{other.address}").status().leader == "n2"
        assert Admin(alone.address).status().leader is None
        assert Admin(f"{alone.address},{other.address}").ask("RAFTKV.TRANSFER") in ("OK", b"OK")
        with pytest.raises(ReplyError, match="no leader"):
            Admin(alone.address).ask("RAFTKV.TRANSFER")


@pytest.mark.parametrize(
    ("steps", "configuration", "error"),
    [
        ([("remove", "n3")], 100, None), ([("leases", "off")], 100, None), ([("leases", "off")], 50, Unavailable),
        ([("remove", "n3")], 50, Unavailable), ([("remove", "n2")], 120, Uncertain),
    ],
)  # fmt: skip
def test_a_change_is_distinguished_from_concurrent_ones(
    monkeypatch: pytest.MonkeyPatch, steps: list[tuple[str, str]], configuration: int, error: type[Exception] | None
) -> None:
    """A change that an isolated leader accepted is reported as lost, whichever entry takes its index."""
    nodes = [
        NodeStatus(name, "follower", 1, f"{name}:1", f"{name}:2", 150, 150, 150, None, 0, "voter")
        for name in ("n1", "n2")
    ]
    after = ClusterStatus("c", "n2", 2, nodes, configuration)
    monkeypatch.setattr(Admin, "change", lambda *_: 100)
    monkeypatch.setattr(Admin, "leader_status", lambda _: after)
    before = ClusterStatus("c", "n1", 1, nodes, 50)
    if error is None:
        ADMIN.change_members(before, steps)
    else:
        with pytest.raises(error):
            ADMIN.change_members(before, steps)


def replace_n2(monkeypatch, was, *states):
    """Replace n2, of which the leader reports `states` at intervals of 10 s. Return the states that were not read."""

    def status(membership, role="follower", changing=False):
        leader = NodeStatus("n1", "leader", client="n1:1", committed=150, membership="voter")
        return ClusterStatus("c", "n1", 1, [leader, NodeStatus("n2", role, membership=membership)], 100, changing)

    now_s, replies = [], iter(states)
    monkeypatch.setattr(completion, "time", SimpleNamespace(monotonic=lambda: 10 * len(now_s), sleep=now_s.append))
    monkeypatch.setattr(Admin, "change", lambda *_: 100)
    monkeypatch.setattr(Admin, "leader_status", lambda _: status(*next(replies)))
    ADMIN.change_members(status(was, "not_admitted"), [("replace", "n2")])
    return list(replies)


def test_replace_waits_for_a_long_catch_up_and_for_the_end_of_the_joint_quorum(monkeypatch, capsys):
    """Until then, the cluster may not survive the loss of another node."""
    assert replace_n2(monkeypatch, "voter", *[("learner",)] * 10, ("voter", "follower", True), ("voter",)) == []
    assert capsys.readouterr().err.count("waiting for n2") == 1


def test_replace_does_not_wait_for_a_standby_to_vote(monkeypatch):
    """It stays a standby."""
    assert replace_n2(monkeypatch, "standby", ("standby",)) == []


def test_replace_times_out_if_the_new_node_is_unreachable(monkeypatch):
    """The outcome is unknown, because the node may return."""
    with pytest.raises(Uncertain, match="does not vote"):
        replace_n2(monkeypatch, "voter", *[("learner", "unreachable")] * 10)


def test_other_nodes_get_the_same_login_and_database():
    nodes = [NodeStatus("n1", "leader", client="b:1"), NodeStatus("n2", "unreachable")]
    admin = Admin("raftkv://app:secret@a:1/3").at_members(ClusterStatus("c", "n1", 1, nodes))
    assert admin.addresses == ["b:1"]
    assert (admin.settings.username, admin.settings.password, admin.settings.db) == ("app", "secret", 3)
    assert "secret" not in repr(admin)


@pytest.mark.parametrize(
    "failure", [None, b"-CLUSTERDOWN no leader\r\n", b":9\r\n"], ids=["no reply", "refused", "lost"]
)
def test_shard_add_repeats_a_change_that_had_no_effect(monkeypatch, failure):
    monkeypatch.setattr(add, "PAUSE_S", 0)
    replies = [failure, b":10\r\n"]
    member = NodeStatus("n2", "follower", peer="n2:2", membership="standby")

    def answer(request):
        if request[0] == b"RAFTKV.CHANGE":
            return replies.pop(0)
        leader = NodeStatus("n1", "leader", client=node.address, committed=10, membership="voter")
        nodes, configuration = ([leader, member], 1) if replies else ([leader], 10)
        return bulk(msgspec.json.encode(ClusterStatus("c", "n1", 1, nodes, configuration)))

    with FakeNode(answer) as node:
        admin = Admin(node.address)
        add.Addition(admin, ["n2"], pause_s=1, timeout_s=1, ignored=())._change(admin, "remove", [member])
    assert node.requests.count([b"RAFTKV.CHANGE", b"1", b"remove", b"n2"]) == 2
