"""Real nodes upload their writes, and the command line restores them."""

import shutil
import threading
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from raftkv.backup.continuous import log
from raftkv.backup.full.requests import Destination
from raftkv.backup.full.retention import BackupSet
from raftkv.backup.history.keeper import Keeper
from raftkv.backup.stores.location import LocalDirectory
from raftkv.errors import BackupError
from raftkv.server.backup import uploader
from tests.backup.continuous.nodes import logging_node, report, verified, wait_for_backup
from tests.backup.restored_nodes import restored, run
from tests.objects.conftest import eventually, node_at

pytestmark = pytest.mark.usefixtures("own_logging")


def test_a_graceful_stop_uploads_the_rest(tmp_path):
    with logging_node(tmp_path / "data", tmp_path / "backups", backup_log_ms=3_600_000) as node:
        node.client.set("key", "early")
        node.client.set("key", "last")
    with restored(tmp_path / "backups", tmp_path / "restored") as node:
        assert node.client.get("key") == b"last"


@pytest.mark.long
@pytest.mark.parametrize("source", ["location", "full backup", "drill"])
def test_a_restored_cluster_continues_its_ancestor_and_a_drill_does_not(tmp_path, source):
    backups = tmp_path / "backups"
    with logging_node(tmp_path / "data", backups) as node:
        eventually(lambda: node.status().report.last_backup_ms)
        node.client.set("key", "first")
    where = next(backups.glob("*Z-*")) if source == "full backup" else backups
    options = ["--new-cluster"] * (source == "drill")
    with restored(where, tmp_path / "second", *options, backup_to=backups, backup_log_ms=20) as node:
        node.client.set("key", "second")
    if source == "drill":
        assert run("verify", backups, exit_code=1).count("--log raftkv-log-") == 2
    else:
        with restored(backups, tmp_path / "third") as node:
            assert node.client.get("key") == b"second"


@pytest.fixture
def destination_works(monkeypatch):
    """Uploads of segments hang while this event is clear."""
    works, new_file = threading.Event(), LocalDirectory._new_file
    works.set()
    monkeypatch.setattr(LocalDirectory, "_new_file", lambda self, name: works.wait() and new_file(self, name))
    yield works
    works.set()


@pytest.mark.long
@pytest.mark.parametrize("purged", [False, True])
def test_a_hung_upload_is_reported_and_the_log_continues(tmp_path, monkeypatch, destination_works, purged):
    monkeypatch.setattr(uploader, "TIMEOUT_S", 0.3)
    with logging_node(tmp_path / "data", tmp_path / "backups") as node:
        eventually(lambda: node.status().report.last_backup_ms)
        destination_works.clear()
        eventually(lambda: node.client.incr("writes") and "did not answer" in report(node).problem)
        assert report(node).lag_ms
        if purged:
            node.client.execute("RAFTKV.HISTORY", "PURGE")
            eventually(lambda: node.client.incr("writes") and node.status().report.history.purged_index)
        destination_works.set()
        assert wait_for_backup(node) <= verified(tmp_path / "backups")
        eventually(lambda: not report(node).problem)


@pytest.mark.long
def test_a_hung_upload_does_not_prevent_a_stop(tmp_path, monkeypatch, destination_works):
    monkeypatch.setattr(uploader, "FINISH_S", 0.1)
    with capture_logs() as events, logging_node(tmp_path / "data", tmp_path / "backups") as node:
        eventually(lambda: node.status().report.last_backup_ms)
        destination_works.clear()
        node.client.set("key", "value")
    assert "backup_log_incomplete" in [event["event"] for event in events]


@pytest.mark.long
def test_a_destination_that_was_emptied_is_filled_again(tmp_path):
    with logging_node(tmp_path / "data", tmp_path / "backups") as node:
        eventually(lambda: node.status().report.last_backup_ms)
        wait_for_backup(node)
        shutil.move(tmp_path / "backups", tmp_path / "gone")
        node.client.set("key", "value")
        assert wait_for_backup(node) <= verified(tmp_path / "backups")


def delete_files(directory):
    """Uploads continue to succeed, as in a bucket that was emptied."""
    for path in directory.rglob("*"):
        if path.is_file():
            path.unlink()


@pytest.mark.long
@pytest.mark.parametrize("later_writes", [0, 1])
@pytest.mark.parametrize("noticed", ["while it runs", "as it stops"])
def test_a_leader_notices_that_its_files_were_deleted(tmp_path, monkeypatch, noticed, later_writes):
    backups = tmp_path / "backups"
    monkeypatch.setattr(uploader, "CHECK_EVERY_S", 0.05 if noticed == "while it runs" else 3600)
    with logging_node(tmp_path / "data", backups) as node:
        eventually(lambda: node.status().report.last_backup_ms)
        node.client.incr("writes")
        wait_for_backup(node)
        delete_files(backups)
        for _ in range(later_writes):
            node.client.incr("writes")
        if noticed == "while it runs":
            monkeypatch.setattr(uploader, "IDLE_CHECK_EVERY_S", 0.05)
            eventually(lambda: [*backups.glob("*/manifest.json" if later_writes else "*/*/*")])
    with restored(backups, tmp_path / "restored") as node:
        assert int(node.client.get("writes")) == 1 + later_writes


@pytest.mark.long
@pytest.mark.parametrize("period_ms", [1, log.PERIOD_MS])
def test_a_node_that_restores_itself_waits_for_a_missing_mount(tmp_path, monkeypatch, period_ms):
    monkeypatch.setattr(log, "PERIOD_MS", period_ms)
    backups = tmp_path / "backups"
    backups.mkdir()
    with logging_node(tmp_path / "data", backups, restore_if_empty=True) as node:
        eventually(lambda: node.status().report.last_backup_ms)
        node.client.set("key", "early")
        wait_for_backup(node)
        backups.rename(tmp_path / "unmounted")
        node.client.set("key", "last")
        eventually(lambda: "does not exist" in report(node).problem)
        assert report(node).lag_ms
        with pytest.raises(BackupError):  # this run began on an empty disk
            node.close()
    with capture_logs() as events, logging_node(tmp_path / "data", backups, restore_if_empty=True):
        eventually(lambda: "backup_failed" in [event["event"] for event in events])
        assert not backups.exists()
        (tmp_path / "unmounted").rename(backups)
    with restored(backups, tmp_path / "restored") as node:
        assert node.client.get("key") == b"last"


@pytest.mark.long
def test_the_lag_ends_after_an_outage_although_a_full_backup_still_hangs(tmp_path, monkeypatch, destination_works):
    monkeypatch.setattr(uploader, "TIMEOUT_S", 0.3)
    hangs, released = threading.Event(), threading.Event()

    def hang(*arguments):
        hangs.set()
        released.wait()
        raise BackupError("timed out")

    with logging_node(tmp_path / "data", tmp_path / "backups", backup_every_ms=1000) as node:
        eventually(lambda: node._run._server._io.backups.upkeep.position.is_based)
        monkeypatch.setattr(BackupSet, "add", hang)
        try:
            eventually(hangs.is_set)
            destination_works.clear()
            eventually(lambda: node.client.incr("writes") and "did not answer" in report(node).problem)
            destination_works.set()
            assert wait_for_backup(node) <= verified(tmp_path / "backups")
        finally:
            released.set()


@pytest.mark.long
def test_a_follower_reports_a_leader_that_uploads_nothing_and_makes_up_for_it(tmp_path):
    with logging_node(tmp_path / "n1", tmp_path / "backups", grows=True) as first:
        join = str(first._settings.peer)
        with node_at(tmp_path / "n2", name="n2", join=join) as second:
            eventually(lambda: first.status().node("n2").membership == "voter" and not first.status().changing)
            first.client.execute("RAFTKV.TRANSFER", "n2")
            eventually(lambda: "n2 uploads nothing" in report(first).problem)
            first.client.set("key", "value")
            assert report(first).lag_ms
            assert report(second) is None
            first.client.execute("RAFTKV.TRANSFER", "n1")
            assert wait_for_backup(first) <= verified(tmp_path / "backups")


@pytest.mark.long
def test_a_follower_knows_how_far_the_leader_has_uploaded(tmp_path):
    with logging_node(tmp_path / "n1", tmp_path / "backups", grows=True) as leader:
        join = str(leader._settings.peer)
        with logging_node(tmp_path / "n2", tmp_path / "unused", name="n2", join=join, standby=True) as follower:
            follower.client.set("key", "value")
            assert wait_for_backup(follower) <= verified(tmp_path / "backups")
    assert not (tmp_path / "unused").exists()


@pytest.mark.long
def test_a_node_whose_directory_was_deleted_backs_up_what_it_has(tmp_path):
    with logging_node(tmp_path / "data", tmp_path / "backups", backup_log_ms=3_600_000) as node:
        eventually(lambda: node.status().report.last_backup_ms)
        node.client.set("key", "value")
        shutil.rmtree(tmp_path / "data")
        eventually(lambda: node._run._server._node.replica.space.files_lost)
    with restored(tmp_path / "backups", tmp_path / "restored") as node:
        assert node.client.get("key") == b"value"


@pytest.mark.long
@pytest.mark.parametrize("is_purged", [False, True])
def test_a_gap_is_logged_even_if_a_full_backup_follows_it(tmp_path, is_purged):
    data, backups = tmp_path / "data", tmp_path / "backups"
    with logging_node(data, backups) as node:
        node.client.set("key", "uploaded")
    uploaded = verified(backups)
    with node_at(data, backup_to=backups, backup_every_ms=1000) as node:
        node.client.set("key", "not uploaded")
        if is_purged:
            node.client.execute("RAFTKV.HISTORY", "PURGE")
            eventually(lambda: node.client.incr("writes") and node.status().report.history.purged_index)
        made = set()
        eventually(lambda: made.add(node.status().report.last_backup_ms) or len(made) > 3)
    with capture_logs() as events, logging_node(data, backups) as node:
        node.client.set("key", "later")
        wait_for_backup(node)
    reasons = [event["reason"] for event in events if event["event"] == "backup_log_gap"]
    assert [f"entries {uploaded + 1} to" in reason for reason in reasons] == [True] * is_purged


def test_a_new_group_loads_the_backup_library_only_once_it_has_opened(monkeypatch):
    replica, upkeep, slots_at_call = Mock(), Mock(), []
    shards = replica.machine.shards
    shards.slots = range(0)
    upkeep.new_worker().call = lambda request: slots_at_call.append(shards.slots)
    log = uploader.LogUploader(1000, replica, Mock(), Mock(is_stopping=lambda: True), Mock(), upkeep, Mock())
    monkeypatch.setattr(log._stopping, "wait", lambda seconds: setattr(shards, "slots", range(8)))
    log._run()
    assert slots_at_call == [range(8)]


@pytest.mark.long
def test_an_election_after_idle_hours_leaves_no_gap(tmp_path, monkeypatch):
    data, backups = tmp_path / "data", tmp_path / "backups"
    with logging_node(data, backups) as node:
        node.client.set("key", "value")
    uploaded, now_ms = verified(backups), Keeper._now_ms
    monkeypatch.setattr(Keeper, "_now_ms", lambda keeper: now_ms(keeper) + 2 * 3_600_000)
    with capture_logs() as events, logging_node(data, backups) as node:
        eventually(lambda: report(node).index > uploaded)
    assert "backup_log_gap" not in [event["event"] for event in events]
    assert verified(backups) > uploaded


@pytest.mark.long
def test_a_mount_that_vanished_is_a_problem_until_it_returns(tmp_path):
    backups = tmp_path / "backups"
    with logging_node(tmp_path / "data", backups) as node:
        eventually(lambda: node.status().report.last_backup_ms)
        wait_for_backup(node)
        backups.rename(tmp_path / "unmounted")
        node.client.set("key", "value")
        wait_for_backup(node)
        assert "mount" in report(node).problem
        with pytest.raises(BackupError, match="mount"):
            node.client.wait_for_backup(timeout=0.5)
        shutil.copytree(tmp_path / "unmounted", backups, dirs_exist_ok=True)
        eventually(lambda: not report(node).problem)


@pytest.mark.long
def test_a_node_with_only_scheduled_backups_logs_a_vanished_mount(tmp_path):
    backups = tmp_path / "backups"
    with capture_logs() as events, node_at(tmp_path / "data", backup_to=backups, backup_every_ms=1000) as node:

        def is_logged():
            shutil.rmtree(backups, ignore_errors=True)
            return "backups_vanished" in [event["event"] for event in events]

        eventually(lambda: node.status().report.last_backup_ms)
        eventually(is_logged)


@pytest.mark.long
def test_full_backups_do_not_return_to_a_connection_that_has_failed(tmp_path, monkeypatch):
    """With `take_over`, they use that of the start, whose key may have been revoked since."""
    (tmp_path / "backups").mkdir()
    with logging_node(tmp_path / "data", tmp_path / "backups", restore_if_empty=True, take_over=True) as node:
        schedule, at = node._run._server._io.backups.schedule, Destination.at
        eventually(lambda: schedule.last_success_ms)
        revoked = schedule.connected

        def refuse_revoked(destination, location):
            if location is revoked:
                raise BackupError("InvalidAccessKeyId")
            return at(destination, location)

        monkeypatch.setattr(Destination, "at", refuse_revoked)
        for _ in range(3):
            before = schedule.last_success_ms, schedule.failures
            schedule.upkeep.request_backup()
            eventually(lambda before=before: (schedule.last_success_ms, schedule.failures) != before)
        assert schedule.failures == 1
