"""With `take_over`, a reply waits until the backup has confirmed the state behind it."""

import pytest

from raftkv.kv.replies import NO_ARRAY, OK, Failure, Pushes, Simple
from raftkv.node.router.backup.held_replies import HELD_BYTES_PER_CLIENT
from raftkv.node.router.replicated.abandoned_scripts import RESENT
from raftkv.sim.env.interpreter import TAKE, ScriptedInterpreter
from tests.node.router.fake_backup import FakeBackup
from tests.node.router.harness import RouterHarness
from tests.server.lua.scripting_leader import ADD_ONE

SESSION = "ab" * 16


class HoldingNode(RouterHarness):
    """A leader with some confirmed data, and connections 1 to 4."""

    def __init__(self, take_over=True, **settings):
        super().__init__(take_over=take_over, **settings)
        self.backup = FakeBackup(self)
        self.lead()
        for number in (2, 3, 4):
            self.router.open(number, f"127.0.0.1:5000{number}")
        once = f"RAFTKV.SESSION {SESSION}", f"RAFTKV.ONCE {SESSION} 1 0 INCR n"
        self.run("SET k v", "RPUSH list a b", "XADD stream 1 f v", *once, connection=4)
        self.backup.confirm()

    def run(self, *lines, connection=1):
        """Do all that needs no backup, and return all replies of the connection."""
        self.do(*lines, connection=connection)
        for _ in range(3):
            self.commit()
            self.confirm()
        return self.answers(connection)

    def finish(self):
        for _ in range(20):
            self.backup.confirm()
            self.run()
        assert self.router.idle
        return self.answers()

    def time_out(self):
        self.pass_time(self.settings.timeout_ms)
        return codes(self.answers())


def codes(replies):
    return [reply.code if isinstance(reply, Failure) else reply for reply in replies]


@pytest.mark.parametrize(
    ("at_once", "held"),
    [
        ([], ["SET k w"]),
        ([], ["GET k"]),
        ([], ["GET list"]),
        ([], ["INCR k"]),
        ([], ["SET k w", "GET k", "LRANGE list 0 1", "DEL k", "PING", "GET k"]),
        ([], ["WATCH k"]),
        ([], ["BLPOP list 0", "LLEN list"]),
        ([], ["XREAD BLOCK 0 STREAMS stream 0"]),
        ([], ["EVAL return(redis.call('incr','n')) 0"]),
        ([], ["EVAL_RO return(redis.call('get','n')) 0"]),
        ([], [f"RAFTKV.ONCE {SESSION} 1 0 INCR n"]),
        ([], ["ACL SETUSER someone"]),
        (["MULTI", "INCR n", "PING"], ["EXEC"]),
        (["MULTI", "GET n"], ["EXEC"]),
        (["RAFTKV.ACK all"], ["SET k w"]),
        (["RAFTKV.READ lease"], ["GET k"]),
        (["RAFTKV.READ bounded 9999"], ["GET k"]),
        (["RAFTKV.READ session 1"], ["GET k"]),
        (["PING", "RAFTKV.STATUS", "READONLY", "GET k"], ["SET k w"]),
    ],
    ids=" ".join,
)
def test_the_usual_reply_comes_only_after_a_confirmation(at_once, held):
    usual, node = HoldingNode(take_over=False), HoldingNode()
    expected = usual.run(*at_once, *held)
    assert node.run(*at_once, *held) == expected[: len(at_once)]
    assert node.finish() == expected
    assert usual.backup.requests == []


def test_a_confirmation_releases_only_what_was_executed_before_its_request():
    node = HoldingNode()
    node.run("SET k first")
    earlier = len(node.backup.requests)
    node.run("SET k second", connection=2)
    node.run("GET k", connection=3)
    node.backup.confirm(earlier)
    assert [node.answers(number) for number in (1, 2, 3)] == [[OK], [], []]


def test_a_write_times_out_as_uncertain_and_a_read_as_refused():
    node = HoldingNode()
    node.backup.problem = "access denied"
    node.run("SET k w", "WAIT 0 0")
    node.run("GET k", "SET k x", connection=2)
    assert node.time_out() == ["UNCERTAIN", "UNCERTAIN"]
    assert codes(node.answers(2)) == ["CLUSTERDOWN", "CLUSTERDOWN"]
    assert "access denied" in node.answers()[0].message
    node.run("GET k")
    assert node.finish()[2:] == [b"w"]


@pytest.mark.parametrize(("pop", "reply"), [("LPOP list", b"a"), ("BLPOP list 1", [b"list", b"a"])])
def test_a_popped_element_outlasts_the_timeout(pop, reply):
    node = HoldingNode()
    node.run(pop)
    node.run("LPOP nothing", connection=2)
    assert node.time_out() == []
    assert codes(node.answers(2)) == ["UNCERTAIN"]
    assert node.finish() == [reply]


def test_an_idle_local_wait_costs_no_request_to_the_store():
    node = HoldingNode()
    node.run("READONLY", "XREAD BLOCK 10 STREAMS stream 1")
    assert node.time_out() == [OK, NO_ARRAY]
    assert len(node.backup.requests) == node.backup.confirmed


@pytest.mark.parametrize("recovers", [False, True])
def test_large_held_replies_pause_the_reads_of_their_client(recovers):
    node, value = HoldingNode(), bytes(HELD_BYTES_PER_CLIENT // 4)
    node.run([b"SET", b"large", value], connection=2)
    before = node.replica.machine.read_bytes
    node.run(*["GET large"] * 30)
    node.run()
    assert node.replica.machine.read_bytes - before < 3 * HELD_BYTES_PER_CLIENT
    if recovers:
        assert node.finish().count(value) == 30
    else:
        assert node.time_out() == ["CLUSTERDOWN"] * 30


def test_held_replies_count_as_requests_in_flight():
    node = HoldingNode(max_commands_per_connection=10)
    node.run(*["INCR n"] * 10)
    assert node.router.request_allowance(1) == 0
    node.router.closed(1)
    assert node.time_out() == node.finish() == []


def test_a_write_invalidates_a_held_read_of_a_caching_client():
    node = HoldingNode(emulates_redis=True)
    node.run("HELLO 3", "CLIENT TRACKING ON", "GET k")
    node.run("SET k w", connection=2)
    assert [type(reply) for reply in node.finish()[2:]] == [bytes, Pushes]


def test_a_transaction_publishes_only_once_it_is_confirmed():
    node = HoldingNode()
    node.run("SUBSCRIBE news")
    node.run("MULTI", "INCR n", "PUBLISH news done", "EXEC", connection=2)
    node.router.closed(2)
    node.pass_time(100)
    assert len(node.answers()) == 1
    assert len(node.finish()) == 2


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_a_graceful_stop_waits_for_held_replies(is_confirmed):
    node = HoldingNode()
    node.run("SET k w")
    assert not node.router.drain()
    if is_confirmed:
        node.backup.confirm()
    else:
        node.router.refuse_waiting()
    assert codes(node.run()) == [OK if is_confirmed else "UNCERTAIN"]
    assert node.router.drain()


def test_a_fenced_node_gives_its_reason_to_every_request_in_flight():
    node = HoldingNode()
    node.run("GET k", "SET k x", connection=2)
    node.run("BLPOP nothing 0", connection=3)
    node.run("SET k held")
    node.do("PING", "SET k unapplied")
    assert not node.router.fenced("replaced", node.now_ms)
    replies = [*node.answers(1), *node.answers(2), *node.answers(3)]
    assert codes(replies) == ["UNCERTAIN", Simple("PONG"), *["CLUSTERDOWN"] * 4]
    assert all("replaced" in reply.message for reply in replies if isinstance(reply, Failure))


def test_a_fenced_node_answers_exactly_the_writes_that_its_successor_has_restored():
    node = HoldingNode()
    node.run("LPOP list")
    node.run(f"RAFTKV.ONCE {SESSION} 2 1 INCR n", connection=2)
    restored = node.replica.applied_index
    node.run("BLPOP list 0", connection=3)
    node.router.fenced("replaced", node.now_ms)
    node.router.settle("replaced", restored, node.now_ms)
    assert codes([node.answers(number)[-1] for number in (1, 2, 3)]) == [b"a", 2, "CLUSTERDOWN"]


@pytest.mark.parametrize("commands", [["RPUSH list c"], ["MULTI", "INCR n", "EXEC"], ["LPOP nothing"]])
def test_a_write_that_a_redis_client_would_send_again_does_not_wait_for_the_successor(commands):
    node = HoldingNode()
    node.run(*commands)
    assert not node.router.fenced("replaced", node.now_ms)
    assert codes(node.answers(1))[-1] == "UNCERTAIN"


def test_only_pops_and_sessions_wait_for_the_successor_beyond_the_timeout():
    node = HoldingNode()
    node.run("SET k w")
    node.run("LPOP list", connection=2)
    node.run(f"RAFTKV.ONCE {SESSION} 2 1 LPOP list", connection=3)
    later_ms = node.now_ms + node.settings.timeout_ms
    node.router.fenced("replaced", later_ms)
    node.router.settle("replaced", node.replica.applied_index, later_ms)
    assert codes([node.answers(number)[-1] for number in (1, 2, 3)]) == ["UNCERTAIN", b"a", b"b"]


def test_early_acknowledgements_are_refused():
    assert codes(HoldingNode().run("RAFTKV.ACK leader", "RAFTKV.ACK")) == ["ERR", b"quorum"]


def test_a_registry_stream_pushes_no_unconfirmed_event():
    node = HoldingNode()
    node.run("RAFTKV.REGISTRY.STREAM 1 0 a")
    node.run("RAFTKV.REGISTRY.PUT a v", connection=2)
    assert node.answers() == []
    assert node.finish() == [[2, [[b"a", b"v", 2, 2, 1, 0]]]]


@pytest.mark.parametrize("how", ["closed", "ended"])
@pytest.mark.parametrize("is_applied", [False, True])
def test_a_script_that_is_resent_while_the_backup_is_away_counts_once(is_applied, how):
    node = HoldingNode()
    node.router.run_scripts_in(ScriptedInterpreter(), lambda work, done: done(work()))
    (node.run if is_applied else node.do)(ADD_ONE)
    getattr(node.router, how)(1)
    node.run(ADD_ONE, connection=2)
    node.time_out()
    assert node.answers(2) == [RESENT]
    node.finish()
    node.run(ADD_ONE, connection=3)
    node.finish()
    assert node.answers(3) == [3]


def test_a_script_waits_for_the_backup_whatever_it_returns():
    node = HoldingNode()
    node.router.run_scripts_in(ScriptedInterpreter(), lambda work, done: done(work()))
    node.run([b"EVAL", TAKE, b"1", b"empty"])
    assert node.time_out() == []
    assert node.finish() == [None]


def test_long_held_replies_count_towards_the_reply_budget():
    node = HoldingNode(reply_budget_bytes=1 << 20)
    node.run([b"SET", b"large", bytes(1 << 20)], connection=4)
    node.backup.confirm()
    for number in (1, 2):
        node.run("GET large", connection=number)
    assert node.router.reply_budget.is_tight
    node.finish()
    assert not node.router.reply_budget.is_tight
