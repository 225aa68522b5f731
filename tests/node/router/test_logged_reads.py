"""Short reads between two writes enter the log with them, and get the same replies as outside it."""

import random

import pytest

from raftkv.errors import Unavailable
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.commands.short_read import MAX_ELEMENTS, SESSION_BATCH_BYTES, ShortRead
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import OK, Failure
from raftkv.kv.state_machine import KvMachine
from raftkv.node.router.frontend.reads_between import LOOKAHEAD, PAUSE_MS, PEAK_MS, READ_ELEMENTS
from raftkv.node.router.ordering import ENTRY_BYTES
from raftkv.node.router.overload.limits import BACKGROUND_READS
from tests.node.router.harness import RouterHarness
from tests.server.lua.inline import TimedLua, run_scripts_inline

DRAIN = ("RENAME events taken", "LRANGE taken 0 -1", "DEL taken")
"""The estimate finds no list, so the read is logged however long it is."""
LONG = bytes(20_000)
PAIRS = ["RPUSH l x", "LINDEX l 0"] * 10


def leader(*setup, connections=2, **settings):
    harness = RouterHarness(**settings)
    run_scripts_inline(harness.router, TimedLua(harness, script_ms=0))
    harness.lead()
    harness.commit_groups()
    for number in range(2, connections + 1):
        harness.router.open(number, "")
    harness.do(*setup)
    settle(harness)
    harness.replies.clear()
    return harness


def with_long_list(**settings):
    return leader([b"RPUSH", b"events", LONG], **settings)


def settle(harness):
    """Commit and confirm until nothing is left, and return the number of rounds."""
    for rounds in range(1_000):
        harness.flush()
        if harness.replica.contexts:
            harness.confirm()
        elif not harness.replica.log_is_applied:
            harness.commit()
        else:
            return rounds
    pytest.fail("the requests never end")


def logged(harness):
    batches = [one for batch in harness.batches() for one in batch.session_batches]
    return sum(type(command) is ShortRead for one in batches for command in decode_logged(one.commands))


def codes(harness):
    return [reply.code if isinstance(reply, Failure) else reply for reply in harness.answers()]


# Which reads are logged.


def test_writes_of_every_kind_share_a_round_with_the_reads_between_them():
    harness = leader()
    harness.do(
        *("HSET h f 1", "HGETALL h", "LRANGE h 0 -1"),
        *([b"EVAL", b"return redis.call('rpush', 'l', 'x')", b"0"], "LRANGE l 0 -1"),
        *("MULTI", "HSET h f 2", "EXEC", "HVALS h"),
        *("SELECT 1", "HVALS h", "HSET h f 3", "HVALS h"),
    )
    assert settle(harness) == 1
    assert codes(harness)[:5] == [1, {b"f": b"1"}, "WRONGTYPE", 1, [b"x"]]
    assert codes(harness)[7:] == [[0], [b"2"], OK, [], 1, [b"3"]]


def test_requests_in_packets_of_their_own_share_a_round():
    harness = leader()
    for request in ["INCR a", "GET a"] * 3 + ["DEL a"]:
        harness.do(request)
    assert settle(harness) == 1
    assert harness.answers() == [1, b"1", 2, b"2", 3, b"3", 1]


@pytest.mark.parametrize(
    "requests",
    [
        ["HVALS h", "DEL a"],
        ["DEL a", "HVALS h"],
        ["DEL a", "HVALS h", "PUBLISH c m", "DEL a"],
        ["DEL a", "HVALS h", "LRANGE events 0 -1", "DEL a"],
        ["DEL a", "SCAN 0", "DEL a"],
        ["DEL a", *["HVALS h"] * LOOKAHEAD, "DEL a"],
        ["READONLY", "DEL a", "HVALS h", "DEL a"],
        ["RAFTKV.ACK all", "DEL a", "HVALS h", "DEL a"],
        ["MULTI", "DEL a", "PUBLISH c m", "EXEC", "HVALS h", "DEL a"],
    ],
    ids=lambda requests: ", ".join(requests[:4]),
)
def test_other_reads_stay_out_of_the_log(requests):
    harness = with_long_list()
    harness.do(*requests)
    settle(harness)
    assert logged(harness) == 0


def test_version_6_logs_no_short_read():
    harness = leader(version=6)
    harness.do(*PAIRS)
    assert (settle(harness), logged(harness)) == (10, 0)


@pytest.mark.parametrize(("reads", "keys"), [(1, 3), (2, 20), (30, 1)])
def test_reads_take_no_more_of_the_log_than_the_writes_around_them(reads, keys):
    lookups = ["MGET" + f" {'k' * 60}" * keys] * reads
    log_bytes = {}
    for version in 6, 7:
        harness = leader(version=version)
        harness.do(*["MULTI", "INCR views", "EXEC", *lookups] * 20)
        settle(harness)
        log_bytes[version] = sum(len(entry) + ENTRY_BYTES for entry in harness.replica.log)
    assert log_bytes[7] < 2 * log_bytes[6]


def test_earlier_writes_pay_for_an_occasional_long_request():
    harness = leader("SET a " + "x" * 1_000, "PING")
    harness.do(*["DEL a", "HVALS " + "h" * 1_000] * 2, "DEL a")
    settle(harness)
    assert logged(harness) == 1


def test_each_entry_has_a_budget():
    harness = leader(logged_elements=4 * READ_ELEMENTS)
    harness.do(*PAIRS)
    assert (settle(harness), logged(harness)) == (2, 8)


@pytest.mark.parametrize(("length", "expected"), [(1, 10), (100, 4)])
def test_connections_that_share_their_rounds_log_only_cheap_reads(length, expected):
    """The first few log theirs in any case, because the others are not known yet."""
    harness = leader("RPUSH l" + " x" * length, connections=10)
    for number in range(1, 11):
        harness.ask("DEL a", "LRANGE l 0 -1", "DEL a", connection=number)
    settle(harness)
    assert logged(harness) == expected


def test_a_peak_of_connections_counts_for_a_while():
    harness = leader(connections=80)
    for number in range(1, 81):
        harness.ask("DEL a", "HVALS h", "DEL a", connection=number)
    settle(harness)
    for passed_ms, rounds in (PEAK_MS - 1, 10), (1, 1):
        harness.pass_time(passed_ms)
        harness.do(*PAIRS)
        assert settle(harness) == rounds


def test_estimates_are_spread_over_loop_iterations():
    harness = leader([b"RPUSH", b"l", bytes(16_000)], logged_elements=1 << 20)
    harness.ask(*PAIRS * 3)
    assert 0 < harness.router.requests.writes.queued < 50
    harness.flush()
    assert settle(harness) == 1


# Reads that turn out to be long.


def test_the_limits_of_an_entry_never_fail_a_read(monkeypatch):
    monkeypatch.setattr(cost_limits, "MAX_ANSWERED_BYTES", len(LONG) - 1)
    harness = with_long_list()
    harness.do(*DRAIN)
    settle(harness)
    assert harness.answers() == [OK, [LONG], 1]


@pytest.mark.parametrize("length", [MAX_ELEMENTS // 2, MAX_ELEMENTS, MAX_ELEMENTS + 1])
def test_a_read_is_logged_once_and_counted_once(length):
    harness = leader("RPUSH events" + " x" * length)
    harness.do(*DRAIN)
    settle(harness)
    assert harness.answers() == [OK, [b"x"] * length, 1]
    local = harness.replica.machine.local
    assert (logged(harness), local.lookups, local.misses) == (1, 1, 0)


def test_a_withdrawn_read_holds_back_only_its_own_connection():
    """It is not executed while its client has unread replies."""
    harness = with_long_list()
    harness.do(*DRAIN)
    harness.do("RPUSH taken later")
    harness.do("INCR other", connection=2)
    harness.router.front_end.output_full(1)
    settle(harness)
    assert (harness.answers(), harness.answers(2)) == ([OK], [1])
    harness.router.front_end.output_drained(1)
    settle(harness)
    assert harness.answers() == [OK, [LONG], 1, 1]


def test_a_second_withdrawal_keeps_the_requests_that_are_already_held():
    harness = with_long_list()
    harness.do(*DRAIN)
    harness.replica.refusal = Unavailable("the disk is full")
    harness.do("HVALS h", "DEL h")
    harness.replica.refusal = None
    settle(harness)
    assert harness.answers() == [OK, [LONG], 1, [], 0]


def test_withdrawn_reads_share_the_limit_on_views():
    count = BACKGROUND_READS + 2
    harness = leader("RPUSH events" + " x" * 2_100, connections=count, logged_elements=1 << 20)
    for number in range(1, count + 1):
        harness.ask(*DRAIN, connection=number)
    settle(harness)
    assert (logged(harness), len(harness.replica.slow)) == (count, BACKGROUND_READS)


def test_the_replies_of_a_session_batch_are_limited():
    harness, value = leader(), bytes(16_000)
    harness.do([b"RPUSH", b"l", value], *PAIRS * 5)
    harness.commit()
    assert harness.answers().count(value) == SESSION_BATCH_BYTES // len(value)
    settle(harness)
    assert harness.answers().count(value) == 50


def test_a_kind_of_read_that_was_deferred_is_not_logged_for_a_while():
    harness = leader()
    for passed_ms, expected in (0, 1), (PAUSE_MS - 1, 1), (1, 2):
        harness.pass_time(passed_ms)
        harness.do([b"RPUSH", b"events", LONG], *DRAIN)
        settle(harness)
        assert logged(harness) == expected


@pytest.mark.parametrize("ending", ["timeout", "shutdown", "disconnect"])
def test_the_writes_after_a_withdrawn_read_end_with_it(ending):
    harness = with_long_list()
    harness.do(*DRAIN)
    harness.commit()
    if ending == "timeout":
        harness.pass_time(harness.settings.timeout_ms)
    elif ending == "shutdown":
        harness.router.front_end.drain()
    else:
        harness.router.front_end.closed(1)
    entries = len(harness.replica.log)
    settle(harness)
    assert codes(harness)[2:] == ([] if ending == "disconnect" else ["CLUSTERDOWN"])
    assert len(harness.replica.log) == entries
    assert harness.router.requests.at_rest


@pytest.mark.parametrize("seed", range(8))
def test_replies_equal_those_of_one_request_at_a_time(seed):
    """The limits are so small that reads are often withdrawn, with later writes in the window and in admission."""
    rng = random.Random(seed)
    choices = ["RPUSH l " + "x" * 30, "RPUSH l x", "DEL l", "LPOP l", "LRANGE l 0 -1", "LINDEX l -1", "LLEN l", "PING"]
    requests = rng.choices([*choices, "SELECT 0", "SELECT 1", "SET big " + "x" * 9_000], k=80)
    serial = leader()
    harness = leader(short_read_bytes=36, session_batch_commands=3, admission_window=rng.choice((8_000, 1 << 20)))
    for request in requests:
        serial.do(request)
        settle(serial)
        harness.do(request)
        if rng.random() < 0.2:
            harness.commit(rng.randint(1, 8))
            harness.confirm()
            harness.pass_time(PAUSE_MS // 2)
    settle(harness)
    assert harness.answers() == serial.answers()


# A logged read is no write.


def test_wait_ignores_a_logged_read():
    harness = leader()
    harness.do("DEL a")
    harness.replica.peer_match_indexes = [len(harness.replica.log)] * 2
    harness.do("HVALS h", "INCRBY a nonsense", "WAIT 2 0")
    settle(harness)
    assert (logged(harness), codes(harness)) == (1, [0, [], "ERR", 2])


def test_a_read_is_not_older_than_the_logged_read_before_it():
    """The state is replaced by one that has the connection's write, but not the entry of its logged read."""
    harness = leader(session_batch_commands=1, batch_commands=1)
    replica = harness.replica
    harness.do("DEL a", "HVALS h", "INCRBY a nonsense", "HVALS h")
    harness.commit(1)
    older = KvMachine(replica.rows.view())
    harness.apply(replica.log[-1])
    current, replica.machine = replica.machine, older
    harness.flush()
    assert codes(harness) == [0, [], "ERR"]
    replica.machine = current
    settle(harness)
    assert codes(harness) == [0, [], "ERR", []]


def test_a_logged_read_is_never_uncertain():
    harness = leader()
    harness.do(*DRAIN)
    harness.pass_time(harness.settings.timeout_ms)
    assert codes(harness) == ["UNCERTAIN", "CLUSTERDOWN", "UNCERTAIN"]


def test_no_read_enters_a_log_that_is_short_of_space():
    harness = leader()
    harness.replica.growth_limit = GrowthLimit(0, "the quota is used up")
    harness.do("DEL a", "HVALS h", "DEL a")
    settle(harness)
    assert (logged(harness), harness.answers()) == (0, [0, [], 0])


@pytest.mark.parametrize(("room_mib", "is_logged"), [(1, False), (2, True), (200, True)])
def test_a_small_quota_shares_rounds_until_it_is_nearly_used_up(room_mib, is_logged):
    harness = leader()
    harness.replica.growth_limit = GrowthLimit(room_mib << 20)
    harness.do("DEL a", "HVALS h", "DEL a")
    settle(harness)
    assert logged(harness) == is_logged
    harness.follow(term=2)
    harness.router.requests.peer_reported("n2", "", room_mib << 20)
    harness.do("DEL a", "HVALS h", "DEL a")
    assert [batch.count for batch in harness.forwarded()] == [3 if is_logged else 1]


def test_a_queued_read_succeeds_if_the_quota_runs_out():
    harness = leader("HSET h f v")
    harness.ask("HSET h f 1", "HVALS h", "HSET h f 2")
    harness.replica.growth_limit = GrowthLimit(0, "the quota is used up")
    settle(harness)
    assert codes(harness) == ["CLUSTERDOWN", [b"v"], "CLUSTERDOWN"]


def test_a_follower_knows_that_its_leader_is_short_of_space():
    harness = leader()
    harness.follow(term=2)
    harness.router.requests.peer_reported("n2", "the quota is used up", 0)
    harness.do("DEL a", "HVALS h", "DEL a")
    assert [batch.count for batch in harness.forwarded()] == [1]


def test_reads_succeed_if_the_log_turns_out_to_be_full():
    harness = leader("HSET h f v")
    harness.replica.refusal = Unavailable("the disk is full")
    harness.do("DEL h", "HVALS h", "DEL h", "HVALS h", "DEL h")
    settle(harness)
    assert codes(harness) == ["CLUSTERDOWN", [b"v"], "CLUSTERDOWN", [b"v"], "CLUSTERDOWN"]
