"""Plain reads end once the rest of the cluster may have moved on without their node."""

import asyncio
import pickle
from types import SimpleNamespace

import pytest

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedSet, Unavailable, aio
from raftkv.net.loopback import HOST, Ports
from raftkv.objects.machine import contact
from raftkv.server.reports import waiting
from raftkv.testing import Cluster
from tests.objects.conftest import DEADLINE_SECONDS, eventually, node_at


class Rights(raftkv.Machine):
    is_granted: bool = True

    @raftkv.command
    def revoke(self) -> None:
        self.is_granted = False

    @raftkv.query
    def granted(self) -> bool:
        return self.is_granted


@pytest.fixture
def short_limits(monkeypatch, own_logging):
    monkeypatch.setattr(waiting, "CUT_OFF_MS", 0)
    monkeypatch.setattr(contact, "PROBE_SECONDS", 0.2)
    monkeypatch.setattr(contact, "LIMIT_SECONDS", 0.5)


def outcome(read):
    try:
        return read()
    except Unavailable as error:
        return "refused" if "may be outdated" in str(error) else str(error)


def members_of(count):
    return {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(count).peer)}


@pytest.mark.parametrize(
    ("voters", "outgoing", "connected", "leaderless_ms", "election_timeout_ms", "is_cut_off"),
    [
        ("abc", "", "", 5_000, 200, True),
        ("abc", "", "", 4_999, 200, False),
        ("abc", "", "", 9_999, 2_000, False),
        ("abc", "", "b", 60_000, 200, False),
        ("ab", "", "", 60_000, 200, False),
        ("b", "", "", 60_000, 200, True),
        ("abcde", "", "b", 60_000, 200, True),
        ("ab", "abc", "", 60_000, 200, True),
    ],
)
def test_a_node_is_cut_off_if_a_majority_has_long_been_out_of_reach(
    voters, outgoing, connected, leaderless_ms, election_timeout_ms, is_cut_off
):
    configuration = SimpleNamespace(voters=voters, outgoing=outgoing)
    raft = SimpleNamespace(node="a", view=SimpleNamespace(configuration=configuration))
    assert bool(waiting.cut_off(raft, connected.__contains__, leaderless_ms, election_timeout_ms)) == is_cut_off


@pytest.mark.parametrize(
    ("verdicts", "refused_after_s"),
    [([None] * 9, 7), (["", "", "no leader"], 7), ([""] * 9, None), ([""] * 8 + [None], None)],
)
def test_the_waits_of_a_machine_and_of_its_node_do_not_add_up(verdicts, refused_after_s, monkeypatch):
    """Each probe fails after 2 s, and then gets the node's next verdict on whether it is cut off."""
    clock, pending = SimpleNamespace(now_s=0), list(verdicts)
    monkeypatch.setattr(contact, "monotonic", lambda: clock.now_s)
    follower = SimpleNamespace(entry_id=(1, 0), following=True)
    watched = contact.Contact(SimpleNamespace(node=None, closed=False), SimpleNamespace(name="rights"), follower)

    def probe():
        clock.now_s += 2
        return "no majority", pending.pop(0)

    def wait(seconds):
        clock.now_s += max(seconds, 0)
        return not pending or outcome(watched.check) == "refused"

    watched._probe = probe
    watched._keep_probing(SimpleNamespace(wait=wait))
    assert (clock.now_s if outcome(watched.check) == "refused" else None) == refused_after_s


def plain_reads(node):
    sessions, online, row = ReplicatedDict(node, "sessions"), ReplicatedSet(node, "online"), ReplicatedList(node, "row")
    pickled = pickle.loads(pickle.dumps(sessions))  # noqa: S301
    return [
        lambda: sessions["a"],
        lambda: "a" in sessions,
        lambda: len(sessions),
        lambda: len(sessions.items()),
        lambda: len(sessions.copy()),
        lambda: sessions == {"a": 1},
        lambda: 1 in online,
        lambda: online == {1},
        lambda: next(iter(row)),
        lambda: 1 in row,
        lambda: pickled["a"],
        lambda: asyncio.run(aio.ReplicatedDict(node, "sessions").get("a")),
        ReplicatedCounter(node, "n").get,
    ]


@pytest.mark.long
@pytest.mark.usefixtures("short_limits")
def test_plain_reads_end_and_resume_in_the_host_and_in_an_attached_process(make_node):
    members = members_of(3)

    def member(name, **settings):
        return make_node(name, name=name, peer=members[name], client=None, cluster=members, **settings)

    host, *others = [member(name, shared=name == "n0").start(serving=False) for name in members]
    host.wait(DEADLINE_SECONDS)
    attached, client = member("n0", shared=True).start(), host.client.within(DEADLINE_SECONDS)
    with client.transaction() as t:
        t.hset("sessions", "a", 1).sadd("online", 1).rpush("row", 1).set("n", 1)
    with Rights.replicated(host, "rights") as rights, Rights.replicated(attached, "rights") as attached_rights:
        reads = [*plain_reads(host), *plain_reads(attached), rights.granted, attached_rights.granted]
        assert {outcome(read) for read in reads * 2} == {1}  # which fills the caches
        for other in others:
            other.close()
        eventually(lambda: {outcome(read) for read in reads} == {"refused"})
        for node in host, attached:
            assert ReplicatedDict(node.client.reading("local"), "sessions") == {"a": 1}
            assert "{'a': 1}" in repr(ReplicatedDict(node, "sessions"))
        others[0].start()
        eventually(lambda: {outcome(read) for read in reads} == {1})


@pytest.mark.long
@pytest.mark.usefixtures("short_limits")
def test_stale_reads_and_the_copy_of_an_ephemeral_node_go_on():
    members = members_of(3)
    first, survivor, lost = nodes = [
        node_at(None, name=name, peer=peer, client=None, cluster=members) for name, peer in members.items()
    ]
    standby = node_at(None, name="standby", client=None, join=members["n0"], standby=True, stale_reads=True)
    try:
        for node in nodes:
            node.start(serving=False)
        first.wait(DEADLINE_SECONDS)
        ReplicatedDict(survivor, "items").within(DEADLINE_SECONDS)["a"] = 1
        ReplicatedList(survivor, "row").within(DEADLINE_SECONDS).append(1)
        with Rights.replicated(standby.start(), "rights") as rights:
            first.close()
            lost.close()
            eventually(lambda: outcome(lambda: ReplicatedDict(survivor, "items")["a"]) == "refused")
            assert (ReplicatedDict(standby, "items")["a"], rights.granted()) == (1, True)
        assert (ReplicatedDict(survivor, "items").copy(), ReplicatedList(survivor, "row").copy()) == ({"a": 1}, [1])
        assert outcome(lambda: list(ReplicatedList(survivor, "row"))) == "refused"
    finally:
        for node in standby, *nodes:
            node.close()


@pytest.mark.long
@pytest.mark.usefixtures("short_limits")
def test_a_machine_on_a_client_does_not_grant_a_revoked_right_for_ever():
    with Cluster(3, election_timeout_ms=200) as cluster:
        alone, other = cluster.leader, next(node for node in cluster.nodes if node is not cluster.leader)
        with (
            raftkv.connect(alone.url) as pinned,
            Rights.replicated(pinned, "rights") as stranded,
            Rights.replicated(pinned.reading("local"), "rights") as stale,
            Rights.replicated(cluster.client, "rights") as moving,
            Rights.replicated(other, "rights") as rights,
        ):
            cluster.partition(alone)
            eventually(lambda: other.leader not in (None, alone.name))
            rights.within(DEADLINE_SECONDS).revoke()
            eventually(lambda: (outcome(stranded.granted), outcome(moving.granted)) == ("refused", False))
            assert stale.granted()
            assert outcome(ReplicatedCounter(alone, "n").get) == "refused"
            cluster.heal()
            eventually(lambda: outcome(stranded.granted) is False)
