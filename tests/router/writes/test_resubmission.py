"""Commands that do not fit an entry are applied in a later one: in order, once, and unnoticed by their clients."""

import pytest

from raftkv.kv.commands.table import decode_logged
from raftkv.kv.deferral import DEFERRED
from raftkv.kv.replies import OK, Failure
from raftkv.kv.state_machine import KvMachine
from tests.kv.driver import group
from tests.router.harness import Stand

SESSION = "ab" * 16


def small_entries(load=6, **settings):
    """A node whose entries are full after a few writes."""
    stand = Stand(**settings)
    stand.replica.machine = KvMachine(stand.replica.rows, entry_load=load)
    stand.router.open(2, "")
    return stand


def settle(stand, step_ms=0):
    """Commit entry after entry, as leader, until none is proposed."""
    for _ in range(1000):
        if stand.replica.applied_index == len(stand.replica.log):
            return
        stand.commit(1)
        stand.pass_time(step_ms)
    raise AssertionError("no progress")


def pushes(count, key="l"):
    """Writes whose replies show the order in which they were applied."""
    return [f"RPUSH {key} {number}" for number in range(count)]


def test_a_pipeline_keeps_its_order():
    """Several session batches are in flight when the first is cut short, and reads travel between the writes."""
    stand = small_entries(session_batch_commands=8, batch_commands=8)
    stand.lead()
    stand.do(*[each for push in pushes(40) for each in ("LLEN l", push)][1:])
    settle(stand)
    assert stand.answers() == [each for number in range(40) for each in (number, number + 1)][1:]
    assert len(stand.replica.log) > 10


def test_sessions_transactions_and_blocking_pops_are_deferred_whole():
    """A deferred command of a client session does not use up its number there."""
    stand = small_entries(load=1)
    stand.lead()
    stand.do(
        f"RAFTKV.SESSION {SESSION}", *[f"RAFTKV.ONCE {SESSION} {n + 1} 0 {push}" for n, push in enumerate(pushes(5))]
    )
    stand.ask(*pushes(2, "m"), "MULTI", "INCR a", "INCR a", "EXEC", connection=2)
    stand.ask("BLPOP l 0")
    stand.flush()
    settle(stand)
    assert stand.answers() == [OK, 1, 2, 3, 4, 5, [b"l", b"0"]]
    assert stand.answers(2)[-1] == [1, 2]


@pytest.mark.parametrize("fast_path", [False, True])
def test_other_connections_do_not_wait_for_an_expensive_pipeline(fast_path):
    """The connection that filled the entry goes last, including a request of it that took the fast path."""
    stand = small_entries(load=1)
    stand.lead()
    requests = pushes(50)
    if fast_path:
        stand.ask(requests.pop(0))
    stand.ask(*requests)
    stand.ask("INCR other", connection=2)
    stand.flush()
    stand.commit(1)
    stand.commit(1)
    assert stand.answers(2) == [1]
    settle(stand)
    assert stand.answers() == list(range(1, 51))


def test_a_deferred_fast_path_request_is_not_overtaken_by_its_connection():
    """Its run is moved to the back together with the later ones."""
    stand = small_entries(load=1)
    stand.lead()
    stand.ask("RPUSH l first")
    stand.ask("RPUSH m first", connection=2)
    stand.ask("RPUSH l second")
    stand.ask("RPUSH m second", connection=2)
    stand.flush()
    settle(stand)
    assert stand.answers(1) == stand.answers(2) == [1, 2]


def test_a_long_pipeline_outlasts_the_timeout_without_filling_the_log():
    """While it makes progress it does not time out, and each entry repeats only a few of its commands."""
    stand = small_entries(load=1)
    stand.lead()
    stand.do(*pushes(200))
    settle(stand, step_ms=500)
    assert stand.answers() == list(range(1, 201))
    assert sum(each.count for batch in stand.batches() for each in batch.session_batches) < 20 * 200


def test_the_rest_of_a_pipeline_waits_before_the_log_without_timing_out():
    """Admission control holds it back while the deferred commands are applied."""
    stand = small_entries(load=1, large_write_cost=1024, admission_window=2048)
    stand.lead()
    for _ in range(3):
        stand.do(*pushes(20))
    settle(stand, step_ms=500)
    assert stand.answers() == list(range(1, 61))


def test_a_session_progresses_in_entries_that_others_fill():
    """Another node's commands come first in every entry."""
    stand = small_entries()
    stand.follow()
    stand.do(*pushes(5))
    for number in range(5):
        stand.commit_groups(group(bytes([100 + number]) * 16, 1, pushes(9, "other")), *stand.forwarded())
    assert stand.answers() == [1, 2, 3, 4, 5]


def test_copies_of_a_deferred_batch_apply_nothing():
    """After a failover the old session batch may be committed again, before or after its commands are resubmitted."""
    stand = small_entries(load=1)
    stand.follow()
    stand.do(*pushes(3))
    [first] = stand.forwarded()
    stand.commit_groups(first)
    stand.follow("n3", 2)
    for _ in range(2):
        stand.commit_groups(first, *stand.forwarded(), first)
    assert stand.answers() == [1, 2, 3]
    assert not stand.forwarded()


def test_a_deferral_is_learned_from_a_snapshot():
    """The state keeps both the deferred replies and the rule that later session batches wait."""
    stand = small_entries(load=1, session_batch_commands=2)
    stand.follow()
    stand.do(*pushes(4))
    first, second = stand.forwarded()
    source = small_entries(load=1)
    source.commit_groups(first)
    assert source.replica.machine.stored_replies(first.session, 1, 2) == [1, DEFERRED]
    stand.replica.machine = KvMachine(source.replica.rows, entry_load=1)
    stand.router.snapshot_installed(stand.now_ms)
    stand.flush()
    assert stand.forwarded() == [second]
    stand.commit_groups(second)
    [again] = stand.forwarded()
    assert [command.elements for command in decode_logged(again.commands)] == [(b"1",), (b"2",)]
    stand.commit_groups(again)
    for _ in range(2):
        stand.commit_groups(*stand.forwarded())
    assert stand.answers() == [1, 2, 3, 4]


def test_a_write_that_may_be_deferred_gets_no_leader_ack():
    """It would be acknowledged, and then not be applied by the entry that its client waits for."""
    stand = small_entries(load=1)
    stand.lead()
    stand.replica.slow_disk = True
    stand.do("RAFTKV.ACK leader", connection=2)
    stand.ask(*pushes(2))
    stand.do("SET k v", connection=2)
    stand.appended()
    assert stand.answers(2) == [OK]
    stand.replica.slow_disk = False
    settle(stand)
    stand.do("GET k", connection=2)
    stand.confirm()
    assert stand.answers(2) == [OK, OK, b"v"]


def test_a_deferred_command_that_times_out_did_not_happen():
    """It is back in the queue, so the error is a definite one."""
    stand = small_entries(load=1)
    stand.follow()
    stand.do(*pushes(2))
    sent = stand.forwarded()
    stand.reachable.clear()
    stand.commit_groups(*sent)
    stand.pass_time(stand.settings.timeout_ms)
    applied, late = stand.answers()
    assert applied == 1
    assert isinstance(late, Failure)
    assert late.code == "CLUSTERDOWN"
