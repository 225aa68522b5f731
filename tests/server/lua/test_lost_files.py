"""Once the only voter's files are lost, its scripts get the same definite error as other writes."""

from raftkv.errors import Unavailable
from raftkv.kv.replies import Failure
from tests.server.lua.scripting_leader import ADD_ONE, hold_dry_runs, leader

REFUSED = Failure("CLUSTERDOWN", "the log was deleted")


def lose_files(harness):
    harness.replica.files_lost = REFUSED.message
    harness.replica.refusal = Unavailable(REFUSED.message)


def test_a_new_script_is_refused_without_running():
    harness = leader()
    hold_dry_runs(harness)
    lose_files(harness)
    assert harness.do(ADD_ONE, "DEL n") == [REFUSED] * 2


def test_a_running_script_and_later_writes_are_refused():
    harness = leader()
    finish = hold_dry_runs(harness)
    harness.do(ADD_ONE, connection=2)
    lose_files(harness)
    finish()
    for request in ("DEL n", ADD_ONE):
        harness.pass_time(500)
        harness.do(request, connection=2)
    assert harness.answers(2) == [REFUSED] * 3


def test_a_script_stops_waiting_for_an_entry_that_cannot_be_applied():
    harness = leader()
    harness.do("SET k v")
    harness.replica.appending = False
    assert harness.do(ADD_ONE, connection=2) == []
    lose_files(harness)
    harness.pass_time(10)
    assert harness.answers(2) == [REFUSED]
