"""Commands that do not fit an entry are applied in a later one: in order, once, and unnoticed by their clients."""

import pytest

from raftkv.kv.apply.deferral import DEFERRED
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.replies import OK, Failure
from raftkv.kv.state_machine import KvMachine
from tests.kv.driver import group
from tests.node.router.harness import RouterHarness

SESSION = "ab" * 16


def small_entries(load=6, **settings):
    """A node whose entries are full after a few writes."""
    harness = RouterHarness(**settings)
    harness.replica.machine = KvMachine(harness.replica.rows, entry_load=load)
    harness.router.open(2, "")
    return harness


def settle(harness, step_ms=0):
    """Commit entry after entry, as leader, until none is proposed."""
    for _ in range(1000):
        if harness.replica.applied_index == len(harness.replica.log):
            return
        harness.commit(1)
        harness.pass_time(step_ms)
    raise AssertionError("no progress")


def pushes(count, key="l"):
    """Writes whose replies show the order in which they were applied."""
    return [f"RPUSH {key} {number}" for number in range(count)]


def test_a_pipeline_keeps_its_order():
    """Several session batches are in flight when the first is cut short, and reads travel between the writes."""
    harness = small_entries(session_batch_commands=8, batch_commands=8)
    harness.lead()
    harness.do(*[each for push in pushes(40) for each in ("LLEN l", push)][1:])
    settle(harness)
    assert harness.answers() == [each for number in range(40) for each in (number, number + 1)][1:]
    assert len(harness.replica.log) > 10


def test_sessions_transactions_and_blocking_pops_are_deferred_whole():
    """A deferred command of a client session does not use up its number there."""
    harness = small_entries(load=1)
    harness.lead()
    harness.do(
        f"RAFTKV.SESSION {SESSION}", *[f"RAFTKV.ONCE {SESSION} {n + 1} 0 {push}" for n, push in enumerate(pushes(5))]
    )
    harness.ask(*pushes(2, "m"), "MULTI", "INCR a", "INCR a", "EXEC", connection=2)
    harness.ask("BLPOP l 0")
    harness.flush()
    settle(harness)
    assert harness.answers() == [OK, 1, 2, 3, 4, 5, [b"l", b"0"]]
    assert harness.answers(2)[-1] == [1, 2]


@pytest.mark.parametrize("fast_path", [False, True])
def test_other_connections_do_not_wait_for_an_expensive_pipeline(fast_path):
    """The connection that filled the entry goes last, including a request of it that took the fast path."""
    harness = small_entries(load=1)
    harness.lead()
    requests = pushes(50)
    if fast_path:
        harness.ask(requests.pop(0))
    harness.ask(*requests)
    harness.ask("INCR other", connection=2)
    harness.flush()
    harness.commit(1)
    harness.commit(1)
    assert harness.answers(2) == [1]
    settle(harness)
    assert harness.answers() == list(range(1, 51))


def test_a_deferred_fast_path_request_is_not_overtaken_by_its_connection():
    """Its run is moved to the back together with the later ones."""
    harness = small_entries(load=1)
    harness.lead()
    harness.ask("RPUSH l first")
    harness.ask("RPUSH m first", connection=2)
    harness.ask("RPUSH l second")
    harness.ask("RPUSH m second", connection=2)
    harness.flush()
    settle(harness)
    assert harness.answers(1) == harness.answers(2) == [1, 2]


def test_a_long_pipeline_outlasts_the_timeout_without_filling_the_log():
    """While it makes progress it does not time out, and each entry repeats only a few of its commands."""
    harness = small_entries(load=1)
    harness.lead()
    harness.do(*pushes(200))
    settle(harness, step_ms=500)
    assert harness.answers() == list(range(1, 201))
    assert sum(each.count for batch in harness.batches() for each in batch.session_batches) < 20 * 200


def test_the_rest_of_a_pipeline_waits_before_the_log_without_timing_out():
    """Admission control holds it back while the deferred commands are applied."""
    harness = small_entries(load=1, large_write_cost=1024, admission_window=2048)
    harness.lead()
    for _ in range(3):
        harness.do(*pushes(20))
    settle(harness, step_ms=500)
    assert harness.answers() == list(range(1, 61))


def test_a_session_progresses_in_entries_that_others_fill():
    """Another node's commands come first in every entry."""
    harness = small_entries()
    harness.follow()
    harness.do(*pushes(5))
    for number in range(5):
        harness.commit_groups(group(bytes([100 + number]) * 16, 1, pushes(9, "other")), *harness.forwarded())
    assert harness.answers() == [1, 2, 3, 4, 5]


def test_copies_of_a_deferred_batch_apply_nothing():
    """After a failover the old session batch may be committed again, before or after its commands are resubmitted."""
    harness = small_entries(load=1)
    harness.follow()
    harness.do(*pushes(3))
    [first] = harness.forwarded()
    harness.commit_groups(first)
    harness.follow("n3", 2)
    for _ in range(2):
        harness.commit_groups(first, *harness.forwarded(), first)
    assert harness.answers() == [1, 2, 3]
    assert not harness.forwarded()


def test_a_deferral_is_learned_from_a_snapshot():
    """The state keeps both the deferred replies and the rule that later session batches wait."""
    harness = small_entries(load=1, session_batch_commands=2)
    harness.follow()
    harness.do(*pushes(4))
    first, second = harness.forwarded()
    source = small_entries(load=1)
    source.commit_groups(first)
    assert source.replica.machine.stored_replies(first.session, 1, 2) == [1, DEFERRED]
    harness.replica.machine = KvMachine(source.replica.rows, entry_load=1)
    harness.router.snapshot_installed(harness.now_ms)
    harness.flush()
    assert harness.forwarded() == [second]
    harness.commit_groups(second)
    [again] = harness.forwarded()
    assert [command.elements for command in decode_logged(again.commands)] == [(b"1",), (b"2",)]
    harness.commit_groups(again)
    for _ in range(2):
        harness.commit_groups(*harness.forwarded())
    assert harness.answers() == [1, 2, 3, 4]


def test_a_write_that_may_be_deferred_gets_no_leader_ack():
    """It would be acknowledged, and then not be applied by the entry that its client waits for."""
    harness = small_entries(load=1)
    harness.lead()
    harness.replica.slow_disk = True
    harness.do("RAFTKV.ACK leader", connection=2)
    harness.ask(*pushes(2))
    harness.do("SET k v", connection=2)
    harness.appended()
    assert harness.answers(2) == [OK]
    harness.replica.slow_disk = False
    settle(harness)
    harness.do("GET k", connection=2)
    harness.confirm()
    assert harness.answers(2) == [OK, OK, b"v"]


def test_a_deferred_command_that_times_out_did_not_happen():
    """It is back in the queue, so the error is a definite one."""
    harness = small_entries(load=1)
    harness.follow()
    harness.do(*pushes(2))
    sent = harness.forwarded()
    harness.reachable.clear()
    harness.commit_groups(*sent)
    harness.pass_time(harness.settings.timeout_ms)
    applied, late = harness.answers()
    assert applied == 1
    assert isinstance(late, Failure)
    assert late.code == "CLUSTERDOWN"
