"""RAFTKV.WAITBACKUP at a leader and at a follower."""

import pytest

from raftkv.codec.peer_messages import BackupWaitRequest, BackupWaitResponse, Health, decode_message, encode_message
from raftkv.kv.replies import OK
from tests.node.router.fake_backup import FakeBackup
from tests.node.router.harness import RouterHarness

WAIT = "RAFTKV.WAITBACKUP 0"


def leader():
    harness = RouterHarness()
    harness.lead()
    for number in (2, 3):
        harness.router.open(number, f"127.0.0.1:5000{number}")
    return harness, FakeBackup(harness)


def follower(confirms_backups=True):
    harness = RouterHarness()
    health = Health((), 0, 0, None, "", role="leader", confirms_backups=confirms_backups)
    harness.router.backup_waits.health_of = lambda node: health
    harness.follow("n2")
    return harness


def codes(replies):
    return [reply.code for reply in replies]


def test_a_leader_uploads_only_once_it_has_applied_all_that_is_committed():
    harness, backup = leader()
    harness.do("SET k v", connection=2)
    harness.do(WAIT)
    harness.confirm(index=1)
    assert backup.requests == []
    harness.commit()
    harness.pass_time(100)
    assert (backup.requests, harness.answers()) == ([1], [])
    backup.confirm()
    assert harness.answers() == [OK]


def test_a_write_that_was_acknowledged_early_is_included():
    harness, backup = leader()
    harness.do("RAFTKV.ACK leader", "SET k v", connection=2)
    harness.appended()
    assert harness.answers(2) == [OK, OK]
    harness.do(WAIT)
    harness.confirm()
    harness.commit()
    harness.confirm()
    assert backup.requests == [1]


def test_clients_that_arrive_during_an_upload_share_the_next_one():
    harness, backup = leader()
    for number in (1, 2, 3):
        harness.do(WAIT, connection=number)
        harness.confirm()
    backup.confirm()
    assert harness.replies == {1: [OK]}
    harness.confirm()
    backup.confirm()
    assert harness.replies == {1: [OK], 2: [OK], 3: [OK]}
    assert len(backup.requests) == 2


def test_a_timeout_names_the_problem_and_its_upload_answers_no_later_wait():
    harness, backup = leader()
    backup.problem = "access\r\ndenied"
    harness.do("RAFTKV.WAITBACKUP 500", WAIT)
    harness.confirm()
    harness.pass_time(500)
    backup.confirm()
    [error] = harness.answers()
    assert error.code == "NOTBACKEDUP"
    assert "access denied" in error.message


def test_any_problem_fits_into_a_peer_message():
    harness, backup = leader()
    backup.problem = "\udc80é" * 5000
    harness.receive("n2", BackupWaitRequest(7))
    harness.confirm()
    harness.receive("n2", BackupWaitRequest(7))
    [(_, response)] = harness.take_sent()
    assert decode_message(encode_message(response)).problem.startswith("?é")


def test_a_leader_of_a_later_term_asks_its_backup_again():
    harness, backup = leader()
    harness.do(WAIT)
    harness.confirm()
    harness.lead(term=3)
    harness.pass_time(100)
    harness.confirm()
    assert len(backup.requests) == 2


def test_a_follower_asks_each_new_leader_and_answers_once_it_has_caught_up():
    harness = follower()
    harness.do(WAIT)
    [(_, request)] = harness.take_sent()
    harness.follow("n3", term=2)
    harness.pass_time(100)
    assert ("n3", request) in harness.take_sent()
    harness.receive("n2", BackupWaitResponse(request.id - 1, index=0))
    harness.receive("n3", BackupWaitResponse(request.id, index=1))
    assert harness.answers() == []
    harness.commit_groups()
    harness.pass_time(100)
    assert harness.answers() == [OK]


def test_a_leader_that_cannot_confirm_is_not_asked():
    harness = follower(confirms_backups=False)
    assert codes(harness.do(WAIT)) == ["NOTBACKEDUP"]
    assert harness.take_sent() == []
    harness.lead(term=2)
    assert codes(harness.do(WAIT)) == ["NOTBACKEDUP"]


def test_a_node_that_is_cut_off_sends_its_clients_elsewhere():
    harness = follower()
    harness.do(WAIT)
    harness.follow(None)
    for _ in range(2):
        harness.pass_time(harness.settings.timeout_ms)
    assert codes(harness.answers()) == ["CLUSTERDOWN"]


def test_a_stopping_node_sends_its_clients_elsewhere():
    harness, _ = leader()
    harness.do(WAIT)
    harness.router.drain()
    harness.flush()
    assert codes(harness.answers()) == ["CLUSTERDOWN"]


def test_an_unblocked_wait_does_not_end_a_later_delay():
    harness, backup = leader()
    harness.do(WAIT, "WAIT 5 0")
    harness.confirm()
    harness.do("CLIENT UNBLOCK 1 ERROR", connection=2)
    backup.confirm()
    assert codes(harness.answers()) == ["UNBLOCKED"]


@pytest.mark.parametrize(
    "requests", [["RAFTKV.WAITBACKUP"], ["RAFTKV.WAITBACKUP -1"], ["RAFTKV.WAITBACKUP x"], ["MULTI", WAIT]]
)
def test_a_bad_request_is_refused_at_once(requests):
    harness, _ = leader()
    assert harness.do(*requests)[-1].code == "ERR"
