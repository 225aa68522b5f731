"""Scripts in the router: when the leader does a dry run, and what else waits or goes on meanwhile."""

from redis.lock import Lock

from raftkv.codec.peer_messages import ForwardWrites, ScriptKillRequest, ScriptKillResponse, ScriptRunning
from raftkv.errors import Busy
from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.replies import OK, Failure, Pushes, Simple
from tests.node.router.harness import RouterHarness
from tests.server.lua.rig import command, words
from tests.server.lua.scripting_leader import ADD_ONE, hold_dry_runs, leader, script, settle


def test_a_script_waits_for_the_log_to_be_applied():
    """It then needs one entry, although the entry before it changed its key."""
    harness = leader()
    harness.do("set n 5")
    harness.do(ADD_ONE, connection=2)
    assert settle(harness, connection=2) == [6]
    assert len(harness.replica.log) == 3


def test_writes_wait_for_a_dry_run_and_reads_do_not():
    """A write under RAFTKV.ACK leader is not acknowledged while its batch is still in the dry run."""
    harness = leader()
    finish = hold_dry_runs(harness)
    harness.do("raftkv.ack leader")
    harness.ask("set a 1")
    harness.ask(ADD_ONE)
    harness.flush()
    harness.appended()
    assert settle(harness) == []
    assert settle(harness, "get a", connection=2) == [None]
    assert settle(harness, "incr n", connection=2) == []
    finish()
    settle(harness)
    assert (harness.answers(1)[-2:], harness.answers(2)[-1]) == ([OK, 1], 2)


def test_a_read_during_a_dry_run_does_not_see_an_expired_key():
    """The entry that deletes the key has to wait for the script, and so does the read."""
    harness = leader()
    settle(harness, "set k v px 100")
    finish = hold_dry_runs(harness)
    harness.do(ADD_ONE)
    harness.pass_time(200)
    settle(harness, "get k", connection=2)
    finish()
    settle(harness)
    assert harness.answers(2) == [None]


def test_a_dry_run_of_an_earlier_term_is_not_proposed():
    """The node resends the script in its new term, and it is applied once."""
    harness = leader()
    finish = hold_dry_runs(harness)
    harness.do(ADD_ONE)
    harness.follow(term=2)
    harness.lead(term=3)
    harness.flush()
    finish()
    assert len(harness.replica.log) == 1
    finish()
    assert settle(harness) == [1]


def test_a_batch_that_the_log_refuses_after_its_dry_run_is_proposed_again():
    """That holds for the leader's own scripts and for forwarded ones."""
    harness = leader()
    finish = hold_dry_runs(harness)
    harness.ask(ADD_ONE)
    harness.receive("n2", ForwardWrites(SessionBatch(0, b"f" * 16, 1, 0, 1, encode_commands([command(*ADD_ONE)]))))
    harness.replica.refusal = Busy("the log is full")
    finish()
    harness.replica.refusal = None
    harness.pass_time(100)
    finish()
    assert settle(harness, "get n")[-1] == b"2"


def test_writes_do_not_time_out_during_a_long_dry_run():
    """That holds on a follower for as long as its leader reports the dry run."""
    harness, follower = leader(), RouterHarness()
    harness.replica.elsewhere = {"n2": 0}
    finish = hold_dry_runs(harness)
    harness.do(ADD_ONE)
    follower.follow()
    follower.do("SET a 1")
    for _ in range(2 * harness.settings.timeout_ms // 100):
        harness.sent.clear()
        harness.pass_time(100)
        if ("n2", ScriptRunning()) in harness.sent:
            follower.receive("n2", ScriptRunning())
        follower.pass_time(100)
    assert follower.answers() == []
    finish()
    assert settle(harness) == [1]
    for _ in range(2 * harness.settings.timeout_ms // 100):
        follower.receive("n3", ScriptRunning())
        follower.pass_time(100)
    assert [reply.code for reply in follower.answers()] == ["UNCERTAIN"]


def test_clients_get_busy_after_the_threshold():
    """The script's own connection waits instead, and SCRIPT KILL is still served."""
    harness = leader()
    finish = hold_dry_runs(harness)
    harness.do("config set lua-time-limit 10", ADD_ONE, "ping")
    assert harness.do("ping", connection=2) == [Simple("PONG")]
    harness.pass_time(20)
    assert [reply.code for reply in harness.do("get k", "script kill", connection=2)] == ["BUSY", "NOTBUSY"]
    finish()
    assert settle(harness) == [1, Simple("PONG")]


def test_a_pause_of_the_node_does_not_make_it_busy():
    """Requests may be read before the next tick or after it. A script that runs on is still noticed."""
    harness = leader()
    hold_dry_runs(harness)
    harness.do(ADD_ONE)
    harness.now_ms += 10_000
    assert harness.do("ping", connection=2) == [Simple("PONG")]
    harness.pass_time(100)
    assert harness.do("ping", connection=2) == [Simple("PONG")]
    for _ in range(50):
        harness.pass_time(100)
    assert harness.do("ping", connection=2)[0].code == "BUSY"


def test_time_in_calls_counts_a_tenth_towards_busy():
    """Other clients get no error from a script that is long only because calls are slower than in Redis."""
    harness = leader()
    hold_dry_runs(harness)
    harness.do("config set lua-time-limit 100", ADD_ONE)
    for busy in (False, True):
        harness.router.scripts.dry_runs._interpreter.excluded_ms += 900
        harness.pass_time(900)
        assert harness.router.scripts.is_busy(harness.now_ms) == busy


def test_a_follower_passes_script_kill_to_the_leader():
    """It replies as the leader does. A late answer is not taken for that of the next request."""
    harness = leader()
    harness.follow(term=2)
    harness.take_sent()
    assert harness.do("script kill", connection=2) == []
    [(node, first)] = [sent for sent in harness.take_sent() if type(sent[1]) is ScriptKillRequest]
    harness.pass_time(3_000)
    harness.do("script kill", "script kill", connection=2)
    for number, killed in enumerate((False, True, False)):
        harness.receive(node, ScriptKillResponse(first.id + number, killed))
        harness.flush()
    assert [getattr(reply, "code", reply) for reply in harness.answers(2)] == ["UNCERTAIN", OK, "NOTBUSY"]


def test_a_script_wakes_blocked_clients_and_publishes_once():
    """Its message is delivered when its entry is applied, and not before."""
    harness = leader()
    harness.router.open(3, "")
    settle(harness, "blpop jobs 0", connection=2)
    harness.do("subscribe news", connection=3)
    harness.do(script("redis.call('rpush', 'jobs', 'j') return redis.call('publish', 'news', 'm')"))
    assert harness.answers(3)[1:] == []
    assert settle(harness) == [1]
    assert harness.answers(2) == [[b"jobs", b"j"]]
    assert harness.answers(3)[1:] == [Pushes(((b"message", b"news", b"m"),))]


def test_a_script_runs_in_the_database_of_its_connection():
    """Also inside MULTI. Its SELECT does not affect the connection."""
    harness = leader()
    source = "redis.call('incr', 'n') redis.call('select', 0) return redis.call('incr', 'n')"
    replies = settle(harness, "select 4", "set n 10", script(source), "multi", script(source), "exec", "get n")
    assert (replies[2], replies[-2:]) == (1, [[2], b"12"])


def test_each_call_is_checked_against_the_user():
    """Whether the script is sent alone, in a pipeline, in a transaction or in a client session."""
    harness = leader()
    settle(harness, "acl setuser app on nopass ~app:* +@all", "set secret s")
    session, steal = "ab" * 16, script("return redis.call('get', ARGV[1])", "secret")
    settle(harness, "auth app x", f"raftkv.session {session}", connection=2)
    once = words(["RAFTKV.ONCE", session, 1, 0, "RAFTKV.EXEC", 0, len(steal), *steal])
    replies = [
        *settle(harness, steal, connection=2),
        *settle(harness, steal, steal, connection=2),
        *settle(harness, "multi", steal, "exec", connection=2)[-1],
        *settle(harness, once, connection=2)[0],
    ]
    assert [type(reply) is Failure and "can't access" in reply.message for reply in replies] == [True] * 5
    assert settle(harness, script("return redis.call('incr', 'app:n')"), connection=2) == [1]


def test_version_1_refuses_script_load_inside_a_logged_command():
    """It is a local command there. The refusal uses up the session's sequence number."""
    harness, session = leader(version=1), "ab" * 16
    load = ["SCRIPT", "LOAD", Lock.LUA_RELEASE_SCRIPT]
    settle(harness, f"raftkv.session {session}")
    requests = [
        ["RAFTKV.ONCE", session, 1, 0, *load],
        ["RAFTKV.EXEC", 0, 3, *load],
        ["RAFTKV.ONCE", session, 2, 0, "RAFTKV.EXEC", 0, 3, *load],
        ["RAFTKV.ONCE", session, 3, 0, "INCR", "n"],
    ]
    assert [getattr(reply, "code", reply) for reply in settle(harness, *map(words, requests))] == ["ERR"] * 3 + [1]
