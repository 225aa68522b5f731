"""SENTINEL, `+switch-master`, and followers that appear as masters."""

import pytest
from msgspec import structs

from raftkv.kv.replies import NO_ARRAY, Failure, Pushes
from raftkv.node.router.frontend.commands.sentinel import ELECTION_WAIT_MS
from raftkv.node.router.interfaces import NodeFacts, PeerFacts
from tests.node.router.harness import RouterHarness

FACTS = NodeFacts(
    cluster_name="shop",
    client_host="h1",
    client_port=1,
    peers=(
        PeerFacts(node="n2", client_host="h2", client_port=2, sentinel_host="s2", sentinel_port=22, connected=True),
        PeerFacts(node="n3", client_host="h3", client_port=3),
    ),
)


def follower(**changes):
    """Return n1, which follows n2 and cannot reach n3."""
    harness = RouterHarness()
    harness.facts = structs.replace(FACTS, **changes)
    harness.follow("n2")
    harness.pass_time(10)
    return harness


def test_the_leader_is_the_master_and_the_others_are_replicas_and_sentinels():
    """An unreachable node is flagged, so that clients skip it."""
    requests = ("GET-MASTER-ADDR-BY-NAME shop", "MASTERS", "MASTER shop", "REPLICAS shop", "SENTINELS shop")
    address, masters, master, replicas, sentinels = follower().do(*(f"SENTINEL {one}" for one in requests))
    assert (address, masters) == ([b"h2", b"2"], [master])
    assert [master[field] for field in (b"name", b"ip", b"flags", b"num-other-sentinels")] == [
        b"shop", b"h2", b"master", b"2",
    ]  # fmt: skip
    assert {one[b"ip"]: one[b"flags"] for one in replicas} == {b"h1": b"slave", b"h3": b"s_down,slave,disconnected"}
    assert {one[b"ip"]: b"s_down" in one[b"flags"] for one in sentinels} == {b"h2": False, b"h3": True}


def test_another_name_is_unknown():
    """The replies are Sentinel's."""
    harness = follower()
    assert harness.do("SENTINEL get-master-addr-by-name mymaster") == [NO_ARRAY]
    for name in ("master", "slaves", "sentinels", "ckquorum", "failover"):
        assert harness.do(f"SENTINEL {name} mymaster") == [Failure("ERR", "No such master with that name")]


def test_a_question_waits_for_an_election():
    """Clients then get the new master instead of an error."""
    harness = follower()
    harness.follow(None, 2)
    assert harness.do("SENTINEL get-master-addr-by-name shop") == []
    harness.lead(2)
    harness.pass_time(10)
    assert harness.answers() == [[b"h1", b"1"]]


def test_a_node_without_a_leader_sends_clients_elsewhere():
    """After the wait it answers at once, and offers neither a master nor itself."""
    harness = follower()
    harness.follow(None, 2)
    harness.do("SENTINEL get-master-addr-by-name shop")
    harness.pass_time(ELECTION_WAIT_MS)
    assert harness.answers() == [NO_ARRAY]
    master, replicas, quorum = harness.do("SENTINEL master shop", "SENTINEL replicas shop", "SENTINEL ckquorum shop")
    assert all(b"s_down" in one[b"flags"] for one in (master, *replicas))
    assert quorum.code == "NOQUORUM"


STOPPING_LEADER = (structs.replace(FACTS.peers[0], is_stopping=True),)


@pytest.mark.parametrize("question", ["get-master-addr-by-name shop", "MASTER shop", "MASTERS"])
def test_a_question_waits_for_the_successor_of_a_stopping_leader(question):
    harness = follower(peers=STOPPING_LEADER)
    harness.do(f"SENTINEL {question}")
    harness.pass_time(ELECTION_WAIT_MS)
    assert harness.answers() == []
    harness.lead(2)
    harness.pass_time(10)
    assert "h1" in str(harness.answers())


def test_readers_find_the_replicas_while_the_leader_stops():
    [[replica]] = follower(peers=STOPPING_LEADER).do("SENTINEL REPLICAS shop")
    assert (replica[b"ip"], replica[b"flags"]) == (b"h1", b"slave")


@pytest.mark.parametrize("leads", [False, True])
def test_a_stopping_node_reports_a_stopping_master_as_down_at_once(leads):
    harness = follower(peers=STOPPING_LEADER, is_stopping=True)
    if leads:
        harness.lead(2)
    address, [master] = harness.do("SENTINEL get-master-addr-by-name shop", "SENTINEL MASTERS")
    assert address == NO_ARRAY
    assert b"s_down" in master[b"flags"]


def test_a_new_master_is_announced_once():
    """A leader that is elected again is not announced, and peers make their own announcements."""
    harness = follower()
    harness.router.peer_connected("n2")
    harness.do("SUBSCRIBE +switch-master")
    for change in (
        lambda: harness.follow(None, 2),
        lambda: harness.follow("n2", 3),
        lambda: harness.lead(4),
        harness.flush,
    ):
        change()
        harness.pass_time(10)
    assert harness.answers()[1:] == [Pushes(((b"message", b"+switch-master", b"shop h2 2 h1 1"),))]
    assert not any(getattr(frame, "channel", b"") == b"+switch-master" for _, frame in harness.take_sent())


def test_a_master_that_fails_before_the_next_tick_is_replaced_too():
    """Its successor is announced although no time has passed."""
    harness = follower()
    harness.router.peer_connected("n2")
    harness.do("SUBSCRIBE +switch-master")
    harness.follow("n2", 2)
    harness.lead(3)
    harness.flush()
    assert harness.answers()[1:] == [Pushes(((b"message", b"+switch-master", b"shop h2 2 h1 1"),))]


def test_followers_appear_as_masters_only_with_the_setting():
    """It changes ROLE, HELLO and INFO, while SENTINEL still names the leader."""
    for setting, expected in ((False, (b"slave", b"replica", False)), (True, (b"master", b"master", True))):
        harness = follower(followers_as_masters=setting)
        role, hello, info, address = harness.do(
            "ROLE", "HELLO", "INFO replication", "SENTINEL get-master-addr-by-name shop"
        )
        assert (role[0], hello[b"role"], b"role:master" in info.text) == expected
        assert address == [b"h2", b"2"]


def with_sentinel_connection():
    """Return a follower whose connection 2 came to the Sentinel address."""
    harness = follower(sentinel_port=11)
    harness.router.open(2, "127.0.0.1:50002")
    harness.router.opened_at_sentinel(2)
    return harness


def test_only_the_sentinel_address_describes_a_sentinel():
    """It lists the other nodes by their Sentinel addresses, and leaves out those without one."""
    harness = with_sentinel_connection()
    info, role, hello, others = harness.do("INFO", "ROLE", "HELLO", "SENTINEL SENTINELS shop", connection=2)
    fields = dict(line.split(":", 1) for line in info.text.decode().splitlines() if ":" in line)
    assert (fields["redis_mode"], fields["tcp_port"], "role" in fields) == ("sentinel", "11", False)
    assert fields["master0"] == "name=shop,status=ok,address=h2:2,slaves=2,sentinels=3"
    assert (role, hello[b"mode"], b"role" in hello) == ([b"sentinel", [b"shop"]], b"sentinel", False)
    assert [(one[b"ip"], one[b"port"]) for one in others] == [(b"s2", b"22")]
    assert b"redis_mode:standalone" in harness.do("INFO")[0].text


def test_the_sentinel_address_refuses_data_commands():
    """That holds for single requests, for pipelines, and after RESET."""
    harness = with_sentinel_connection()
    harness.do("RESET", connection=2)
    requests = ("SET k v", "GET k", "MULTI", "PUBLISH c m", "MONITOR")
    replies = [harness.do(one, connection=2)[0] for one in requests] + harness.do(*requests, connection=2)
    assert [reply.message.startswith("unknown command") for reply in replies] == [True] * 10
    assert not harness.forwarded()


def test_a_subscriber_at_the_sentinel_address_hears_only_sentinel_events():
    """Lettuce subscribes to `*`. RESET ends the subscription as anywhere else."""
    harness = with_sentinel_connection()
    harness.do("PSUBSCRIBE *", connection=2)
    assert harness.do("PUBLISH chat hello", "PUBSUB NUMPAT") == [0, 0]
    harness.lead(2)
    harness.pass_time(10)
    heard = [[*message] for pushes in harness.answers(2)[1:] for message in pushes.messages]
    assert heard == [[b"pmessage", b"*", b"+switch-master", b"shop h2 2 h1 1"]]
    harness.do("RESET", connection=2)
    harness.follow("n2", 3)
    harness.pass_time(10)
    assert len(harness.answers(2)) == 3
