"""One router at each step of a split. Keys with the tags {b} and {c} stay, and those with {a} and {d} move."""

import pytest

from raftkv.codec.status import GroupNode, GroupStatus, ShardStatus
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.replies import OK, Failure
from raftkv.kv.shards import steps
from raftkv.kv.shards.ownership import CROSS_SLOT
from raftkv.kv.shards.state import Group
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.router.frontend.transactions import ABORTED, QUEUED
from raftkv.node.router.interfaces import NoShards
from tests.kv.shards.machines import CUT
from tests.node.router.harness import WALL_MS, RouterHarness

ENABLE, RELEASE, FORK = steps.Enable(), steps.Release("child"), steps.Fork("child", Group("home", (), True))
TO_CHILD, TO_LEADER = Failure("MOVED", "15495 ::1:4"), Failure("MOVED", "3300 h:2")
SESSION = "ab" * 16
NODES = {
    "home": [GroupNode("n1", "", "h:1", True), GroupNode("n2", "", "h:2", True), GroupNode("n3", "", "h:3")],
    "child": [GroupNode("n5", "", "[::1]:5"), GroupNode("n4", "", "[::1]:4", True)],
}


class Node(RouterHarness, NoShards):
    """A leader that has applied `taken`, and its own shard service."""

    def __init__(self, *taken):
        RouterHarness.__init__(self, shards=self)
        self.relayed = []
        self.router.open(2, "other")
        self.lead()
        self.run("DEL nothing")
        for step in taken:
            self.step(step)

    def status(self):
        state = self.replica.machine.shards
        groups = [GroupStatus(name, slots[0], slots[-1], NODES[name]) for name, slots in state.ranges.items()]
        return ShardStatus("family", state.group, state.phase, groups, state.refusal)

    def relay(self, channel, message):
        self.relayed.append(message)

    def propose(self, step):
        self.router.requests.proposer.propose_step(step, self.now_ms)

    def step(self, step):
        self.propose(step)
        self.commit()

    def run(self, *lines):
        """Return the replies to a pipeline."""
        before = len(self.answers())
        self.do(*lines)
        for _ in lines:
            self.commit()
            self.confirm()
        return self.answers()[before:]

    def codes(self, *lines):
        return [reply.code if isinstance(reply, Failure) else reply for reply in self.run(*lines)]


@pytest.mark.parametrize(
    "line",
    [
        "MGET b c", "MSET b 1 c 1", "EXISTS a b", "DEL b a", "RENAME b c", "BLPOP b c 0", "SORT b STORE c", "WATCH b c",
        "ZUNIONSTORE b 1 c", "EVAL return 2 b c", "XREAD STREAMS b c 0 0", "GEORADIUS b 0 0 1 m STORE c", "SSUBSCRIBE b c",
    ],
)  # fmt: skip
def test_two_slots_are_refused_on_arrival(line):
    """The reply is the same alone, behind a write, and behind a read."""
    node = Node(ENABLE, CUT, RELEASE)
    assert node.do(line) == [CROSS_SLOT]
    assert node.run("SET c 1", line, "GET c", line) == [OK, CROSS_SLOT, b"1", CROSS_SLOT]


@pytest.mark.parametrize("line", ["GET a", "Set a 1", "MGET a {a}1", "OBJECT ENCODING a", "SPUBLISH a m", "BLPOP a 0"])
def test_a_foreign_slot_is_redirected_on_arrival(line):
    """Without a known leader there, the redirect names a node that is online."""
    assert Node(ENABLE, CUT, RELEASE).do(line) == [TO_CHILD]


def test_requests_that_a_split_overtakes_are_redirected_with_an_address():
    """They passed the check on arrival, so their MOVED comes from the state machine."""
    node = Node(ENABLE, CUT)
    node.do("GET a", connection=2)
    node.do("SET a 1", "SET b 1")
    node.step(RELEASE)
    node.commit()
    node.confirm()
    assert (node.answers()[1:], node.answers(2)) == ([TO_CHILD, OK], [TO_CHILD])


def test_a_script_cannot_redirect_its_client():
    """The client would run it a second time."""
    script = b"return redis.error_reply('MOVED 1')"
    assert Node(ENABLE).run([b"EVAL", script, b"0"]) == [Failure("ERR", "MOVED 1")]


def test_the_fast_path_and_runs_are_kept():
    """A sharded group batches as an unsharded cluster does."""
    node = Node(ENABLE, CUT, RELEASE)
    node.ask("SET b 1", connection=2)
    assert node.router.front_end.connections.by_id[2].fast_request is not None
    node.do("SET b 1", "GET c", "MSET b 1 {b}1 2", "INCR c")
    assert [batch.count for batch in node.batches()[-1].session_batches] == [5]


def test_transactions_fail_where_redis_fails_them():
    """A foreign key fails as it is queued, and two slots fail at EXEC. A misrouted WATCH has no effect."""
    node = Node(ENABLE, CUT, RELEASE)
    assert node.do("MULTI", "SET b 1", "SET a 1", "EXEC") == [OK, QUEUED, TO_CHILD, ABORTED]
    assert node.do("MULTI", "SET b 1", "SET c 1", "SET b 1", "EXEC") == [OK, QUEUED, QUEUED, QUEUED, CROSS_SLOT]
    assert node.run("WATCH a", "MULTI", "SET b 1", "EXEC") == [TO_CHILD, OK, QUEUED, [OK]]
    assert node.do("WATCH b c", "ASKING") == [CROSS_SLOT, OK]
    assert node.run("MULTI", "SET b 1", "EXEC")[-1] == [OK]
    assert node.run("MULTI", "INCR b", "INCR {b}1", "EXEC")[-1] == [2, 1]


def test_disable_restores_the_old_rules():
    """Open connections may use several slots again."""
    node = Node(ENABLE)
    assert node.do("HELLO")[0][b"mode"] == b"cluster"
    node.step(steps.Disable())
    assert node.do("HELLO")[0][b"mode"] == b"standalone"
    assert node.run("MSET a 1 b 1") == [OK]


@pytest.mark.parametrize("first", ["READONLY", "RAFTKV.INDEX", "SELECT 1"])
def test_a_follower_redirects_only_database_0_of_cluster_clients(first):
    """It forwards the writes of other clients, until they send RESET."""
    node = Node(ENABLE)
    node.follow("n2", 2)
    assert node.do("SET b 1") == node.do("GET b") == [TO_LEADER]
    assert node.do(first, "RESET", "GET b")[-1] == TO_LEADER
    node.do(first, "SET b 1")
    assert len(node.forwarded()) == 1


@pytest.mark.parametrize("leader", [None, "n3"])
def test_a_follower_without_a_reachable_leader_holds_requests(leader):
    """It does not redirect clients to a dead node."""
    node = Node(ENABLE)
    node.follow(leader, 2)
    assert node.do("SET b 1") == []
    node.lead(3)
    node.commit()
    assert node.answers()[-1] == OK


@pytest.mark.parametrize("end", [RELEASE, steps.Abort("child")])
def test_deferred_writes_wait_outside_the_log_and_resume_at_once(end):
    """They keep their order, and reads continue meanwhile."""
    node = Node(ENABLE)
    node.propose(CUT)
    node.do("INCR b")
    node.commit()
    entries = len(node.replica.log)
    for _ in range(3):
        node.run("INCR b")
        node.pass_time(500)
    node.do("GET b", connection=2)
    node.confirm()
    assert (len(node.replica.log), node.answers(2)) == (entries, [None])
    node.step(end)
    node.commit()
    assert node.answers()[1:] == [1, 2, 3, 4]


def test_a_timeout_during_a_split_is_definite():
    """Neither a deferred write nor a queued one is applied later."""
    node = Node(ENABLE)
    node.propose(CUT)
    node.run("INCR b")
    node.run("INCR b")
    node.pass_time(node.settings.timeout_ms)
    assert [reply.code for reply in node.answers()[1:]] == ["CLUSTERDOWN"] * 2
    node.step(RELEASE)
    assert node.run("INCR b") == [1]


def test_a_stopping_node_does_not_wait_for_a_split():
    """Its queued writes get a definite error."""
    node = Node(ENABLE, CUT)
    node.do("INCR b")
    node.router.drain()
    node.flush()
    assert node.answers()[-1].code == "CLUSTERDOWN"
    assert node.router.drain()


def test_a_new_group_holds_requests_until_it_opens_or_they_time_out():
    """A pipeline waits for one timeout, not for one per request."""
    node = Node(ENABLE, CUT, FORK)
    assert node.run("GET a", "INCR a", "DBSIZE") == []
    node.pass_time(node.settings.timeout_ms)
    assert [reply.code for reply in node.answers()[1:]] == ["CLUSTERDOWN"] * 3
    assert node.run("GET a", "GET b") == []
    node.step(steps.Open("child", 0))
    node.confirm()
    assert node.answers()[4:] == [None, Failure("MOVED", "3300 h:1")]


@pytest.mark.parametrize("line", ["CLUSTER SLOTS", "CLUSTER SHARDS"])
def test_a_new_group_refuses_a_map_without_addresses(line, monkeypatch):
    """With such a map, ioredis closes all its connections and fails the commands in flight."""
    monkeypatch.setitem(NODES, "home", [GroupNode("n1", "")])
    assert Node(ENABLE, CUT, FORK, steps.Retire("child")).codes(line) == ["CLUSTERDOWN"]
    node = Node(ENABLE, CUT, FORK)
    assert node.codes(line) == ["CLUSTERDOWN"]
    node.step(steps.Open("child", 0))
    assert len(node.run(line)[0]) == 2


def test_a_new_group_sends_a_map_with_one_address_at_once(monkeypatch):
    """A client whose only seed is this node finds the cluster through that address."""
    monkeypatch.setitem(NODES, "home", [GroupNode("n1", ""), GroupNode("n2", "", "h:2")])
    [[(_, _, master)]] = Node(ENABLE, CUT, FORK).run("CLUSTER SLOTS")
    assert master[:2] == [b"h", 2]


def test_a_new_group_answers_the_discovery_of_our_own_clients(monkeypatch):
    monkeypatch.setitem(NODES, "home", [GroupNode("n1", "")])
    _, [slots] = Node(ENABLE, CUT, FORK).run("RAFTKV.SHARDS", "CLUSTER SLOTS")
    assert slots[:2] == [0, 16383]


def test_a_node_that_learns_of_an_overlap_serves_nothing():
    """It stops before its log says so, even if it was restored to before sharding was enabled."""
    for node in (Node(), Node(ENABLE)):
        node.do("MULTI", "SET b 1")
        node.refusal = "overlap"
        node.on_changed()
        for line in ("EXEC", "GET b", "SET b 1", "FLUSHALL", "RAFTKV.REVISIONS b", "SPUBLISH b m"):
            assert node.codes(line) == ["CLUSTERDOWN"]
        assert node.run("ECHO up") == [b"up"]


def test_a_suspended_group_serves_nothing():
    """Requests without keys and RAFTKV.* commands are refused too."""
    node = Node(ENABLE, steps.Suspend(steps.RESTORED))
    assert node.codes("GET b", "SET b 1", "FLUSHALL", "RAFTKV.REVISIONS b") == ["CLUSTERDOWN"] * 4


def test_a_session_gets_its_stored_reply_after_the_slot_has_moved():
    """A redirect would have the new owner apply the write again. A new write uses up its number with MOVED."""
    node = Node(ENABLE)
    first, second, third = (f"RAFTKV.ONCE {SESSION} {number} 0 INCR {key}" for number, key in enumerate("aab", 1))
    assert node.run(f"RAFTKV.SESSION {SESSION}", first) == [OK, 1]
    node.step(CUT)
    node.step(RELEASE)
    assert node.run(first) == [1]
    assert node.run(first, second, third) == [1, TO_CHILD, 1]


@pytest.mark.parametrize("enable", ["applied", "proposed", "inherited"])
def test_no_write_behind_enable_is_acknowledged_early(enable):
    """It may be refused, even if this leader has not applied the entry yet, or does not know what it holds."""
    node = Node()
    node.do("RAFTKV.ACK leader", "SET b 1")
    node.appended()
    assert node.answers()[1:] == [OK, OK]
    if enable == "inherited":
        node.replica.log.append(encode_batch(Batch(FORMAT_VERSION, MACHINE_VERSION, WALL_MS, [], step=ENABLE)))
        node.replica.versions.log_is_known = False
    else:
        node.propose(ENABLE)
    if enable == "applied":
        node.commit()
        node.step(CUT)
    node.do("SET a 1" if enable == "applied" else "MSET a 1 b 1")
    if enable == "applied":
        node.step(RELEASE)
    node.appended()
    node.commit()
    assert node.answers()[3:] == [TO_CHILD if enable == "applied" else CROSS_SLOT]


def test_only_the_proposer_relays_a_scripts_message():
    """Shard messages and those of other groups are not relayed at all."""
    node, script = Node(ENABLE), "EVAL redis.call('publish','c',ARGV[1]) 0"
    node.run("PUBLISH c plain", "SPUBLISH c shard", f"{script} scripted")
    node.on_relayed(b"c", b"foreign")
    node.do(f"{script} late")
    node.follow("n2", 2)
    node.commit()
    assert node.relayed == [b"plain", b"scripted"]
