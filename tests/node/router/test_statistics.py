"""The statistics count a transaction's commands only if they have run, and a suppressed error as an error."""

import pytest

from raftkv.kv.replies import Failure
from tests.node.router.harness import RouterHarness

SETS = ("SET a 1", "SET b 2", "SET c 3")


@pytest.fixture
def harness():
    made = RouterHarness()
    made.lead()
    return made


def settle(harness, *lines, connection=1):
    harness.do(*lines, connection=connection)
    while len(harness.replica.log) > harness.replica.applied_index or harness.replica.contexts:
        harness.commit()
        harness.confirm()


def successes(harness):
    """Return the numbers of reads and of writes, as the live page derives them."""
    statistics = harness.router.statistics
    latencies = statistics.latencies()
    return tuple(sum(latencies[kind].counts) - statistics.errors_by_kind[kind] for kind in ("read", "write"))


def calls(harness):
    """Return the calls, rejections and failures of each command in INFO commandstats."""
    fields = harness.router.statistics.fields()
    return {name.removeprefix("cmdstat_"): (each.calls, each.rejected, each.failed) for name, each in fields}


@pytest.mark.parametrize("is_pipelined", [False, True])
def test_the_commands_of_a_transaction_are_counted_with_their_own_outcomes(harness, is_pipelined):
    lines = ("MULTI", *SETS, "GET a", "LPUSH a x", "PING", "EXEC", "SET d 4", "MULTI", "GET a", "EXEC", "MULTI", "EXEC")
    for piece in [lines] if is_pipelined else zip(lines):
        settle(harness, *piece)
    assert successes(harness) == (2, 4)
    assert calls(harness) == {
        "multi": (3, 0, 0), "exec": (3, 0, 0), "set": (4, 0, 0), "get": (2, 0, 0), "lpush": (1, 0, 1), "ping": (1, 0, 0),
    }  # fmt: skip
    assert (harness.router.statistics.processed, harness.router.statistics.errors) == (len(lines), {"WRONGTYPE": 1})


def test_queued_commands_get_the_wait_of_their_exec(harness):
    harness.do("MULTI", *SETS, "EXEC")
    assert successes(harness) == (0, 0)
    harness.now_ms += 40
    settle(harness)
    assert harness.router.statistics.latencies()["write"].seconds == pytest.approx(3 * 0.040)


@pytest.mark.parametrize(
    "lines",
    [
        ("MULTI", *SETS),
        ("MULTI", *SETS, "DISCARD"),
        ("MULTI", *SETS, "RESET"),
        ("MULTI", *SETS, "EXEC now"),
        ("MULTI", *SETS, "NOSUCH", *SETS, "EXEC"),
        ("MULTI", "SET a 1", "SET a", "SET a 2", "EXEC"),
        ("MULTI", *SETS, "DISCARD", "MULTI", "EXEC"),
    ],
    ids=" ".join,
)
def test_commands_that_never_ran_are_counted_nowhere(harness, lines):
    statistics = harness.router.statistics
    statistics.slow_log.configure(0, 100)
    settle(harness, *lines)
    assert (successes(harness), calls(harness).get("set", (0,))[0]) == ((0, 0), 0)
    assert statistics.totals().get("set", 0) == lines.count("SET a")
    assert [request for request, *_ in statistics.slow_log.entries if request[0] == b"SET"] == []


def test_a_transaction_whose_watched_key_has_changed_is_neither_a_write_nor_an_error(harness):
    settle(harness, "WATCH a")
    harness.router.open(2, "")
    settle(harness, "INCR a", connection=2)
    settle(harness, "MULTI", *SETS, "EXEC")
    assert (successes(harness), harness.router.statistics.errors) == ((0, 1), {})
    assert "set" not in calls(harness)


def test_a_pipelined_transaction_of_the_client_library_is_no_write_after_a_conflict(harness):
    settle(harness, "SET a 1", "RAFTKV.EXEC 1 a 12345 3 SET a 2", "RAFTKV.EXEC 0 3 SET a 3")
    assert successes(harness) == (0, 2)


@pytest.mark.parametrize("times", [1, 2], ids=["alone", "pipelined"])
def test_a_transaction_of_the_client_library_whose_commands_fail_is_one_error(harness, times):
    settle(harness, "SET a 1")
    settle(harness, *["RAFTKV.EXEC 0 3 LPUSH a 2 3 SADD a 2"] * times)
    assert (successes(harness), harness.router.statistics.errors) == ((0, 1), {"WRONGTYPE": times})


@pytest.mark.parametrize("prefix", [(), ("CLIENT REPLY OFF",)], ids=["answered", "muted"])
def test_a_transaction_without_a_leader_is_one_error(harness, prefix):
    harness.follow(None, 2)
    harness.do(*prefix, "MULTI", *SETS, "EXEC", "SET d 4")
    for _ in range(3):
        harness.pass_time(10_000)
    assert (successes(harness), harness.router.statistics.errors) == ((0, 0), {"CLUSTERDOWN": 2})
    assert (calls(harness)["set"], calls(harness)["exec"]) == ((0, 1, 0), (0, 1, 0))


def test_the_probe_of_a_healthy_client_is_refused_but_is_no_error(harness):
    probe, other = harness.do("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none", "CLIENT NOSUCH")
    assert type(probe) is type(other) is Failure
    statistics = harness.router.statistics
    assert (statistics.errors, sum(statistics.errors_by_kind.values())) == ({"ERR": 1}, 1)
