"""A node that fills its empty directory from its backups."""

import shutil
import time
from functools import partial
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from raftkv.backup.full.unpack import build
from raftkv.errors import BackupError, InvalidSettings, Unavailable
from raftkv.server.backup import upkeep
from raftkv.server.startup import empty_directory
from tests.backup.continuous.nodes import logging_node, report, wait_for_backup
from tests.backup.samples import PASSPHRASE, backed_up, filled
from tests.objects.conftest import eventually, node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def count_run(directory, destination, **settings):
    """Run a program that counts its runs, and closes its node at once."""
    with logging_node(directory, destination, restore_if_empty=True, **settings) as node:
        return node.client.incr("runs")


def assert_refused(directory, destination, reason, **settings):
    with pytest.raises(BackupError, match=reason):
        count_run(directory, destination, **settings)
    assert not [*directory.iterdir()]


@pytest.mark.parametrize("settings", [{}, {"shared": True}, {"backup_key": PASSPHRASE}], ids=["plain", "shared", "key"])
def test_each_run_continues_the_last_and_old_backups_go(tmp_path, backups, settings):
    assert [count_run(tmp_path / name, backups, backup_keep=2, **settings) for name in "abcd"] == [1, 2, 3, 4]
    assert 2 <= len([*backups.glob("*/manifest.json")]) <= 3  # the first of this hour stays too


def test_an_ephemeral_node_is_restored(backups):
    assert [count_run(None, backups), count_run(None, backups)] == [1, 2]


@pytest.mark.parametrize("store", ["s3", "sftp"])
def test_many_segments_come_back_from_a_server(tmp_path, request, store):
    server = request.getfixturevalue(store)
    url, missing = ("s3://backups/app", "s3://other/app") if store == "s3" else (server.url("/"), server.url("/other"))
    assert_refused(tmp_path / "a", missing, "does not exist")
    with logging_node(tmp_path / "a", url, restore_if_empty=True) as node:
        eventually(lambda: node.status().report.last_backup_ms)
        for _ in range(20):
            node.client.incr("runs")
            wait_for_backup(node)
    assert count_run(tmp_path / "b", url, backup_keep=1) == 21
    assert count_run(tmp_path / "c", url) == 22


def test_scheduled_backups_are_enough(tmp_path, backups):
    with node_at(tmp_path / "a") as node:
        node.client.set("key", "value")
    for name in "abc":
        with node_at(tmp_path / name, backup_to=backups, restore_if_empty=True, history_ms=0) as node:
            assert node.client.get("key") == b"value"
            eventually(lambda node=node: node.status().report.last_backup_ms)


def test_a_start_that_times_out_names_the_restore(tmp_path, backups, monkeypatch):
    async def hang(restore):
        await restore._stop.wait()

    monkeypatch.setattr(empty_directory.AutomaticRestore, "restore", hang)
    with pytest.raises(Unavailable, match="is restoring"):
        count_run(tmp_path / "data", backups, timeout=3)


def test_a_location_that_does_not_exist_is_refused(tmp_path):
    assert_refused(tmp_path / "data", tmp_path / "mistyped", "does not exist")


def test_an_existing_cluster_is_restored_and_never_starts_empty(tmp_path, backups):
    with pytest.raises(InvalidSettings):
        count_run(tmp_path / "a", backups, initial_cluster_state="existing")
    count_run(tmp_path / "b", backups)
    assert count_run(tmp_path / "a", backups, initial_cluster_state="existing") == 2


def test_a_bucket_that_cannot_be_listed_is_refused(tmp_path, s3):
    s3.deny = lambda method, query: True
    assert_refused(tmp_path / "data", "s3://backups/app", "cannot list")


def test_a_manual_backup_is_not_taken_for_an_empty_location(tmp_path, backups):
    backed_up(backups / "monday", filled().store)
    for location in backups, backups / "monday":
        assert_refused(tmp_path / "data", location, "monday")


def test_a_backup_that_cannot_be_used_is_refused(tmp_path, backups):
    count_run(tmp_path / "a", backups)
    count_run(tmp_path / "b", backups)
    assert_refused(tmp_path / "c", backups, "not encrypted", backup_key=PASSPHRASE)
    assert_refused(tmp_path / "c", backups, "cluster_name", cluster_name="other")
    max(backups.glob("*/data.bin")).write_bytes(b"?")
    assert_refused(tmp_path / "c", backups, "truncated")


@pytest.mark.parametrize(
    ("runs", "keeps_full_backup", "warning"),
    [(1, False, "The node starts empty"), (2, False, "uses the earlier log"), (2, True, "has no log segments")],
)
def test_a_log_that_lost_all_its_segments_gives_a_warning(tmp_path, backups, runs, keeps_full_backup, warning):
    for run in range(runs):
        earlier = {*backups.glob("*/*")}
        count_run(tmp_path / str(run), backups)
    for path in {*backups.glob("*/*")} - earlier:
        if path.is_dir():
            shutil.rmtree(path)
        elif path.name != "header" and not keeps_full_backup:
            path.unlink()
    for directory in backups.iterdir():  # the first run may have begun a full backup, which would get its own warning
        if not any(directory.iterdir()):
            directory.rmdir()
    with capture_logs() as events:
        assert count_run(tmp_path / "last", backups) == runs
    [reason] = [event["reason"] for event in events if event["event"] == "restore_warning"]
    assert warning in reason


def test_a_stray_copy_does_not_keep_a_directory_that_has_written_on_from_starting(tmp_path, backups):
    with logging_node(tmp_path / "a", backups, restore_if_empty=True) as node:
        node.client.incr("runs")
        wait_for_backup(node)
        assert count_run(tmp_path / "stray", backups) == 2
        node.client.set("runs", 10)
    assert count_run(tmp_path / "a", backups) == 11
    assert_refused(tmp_path / "c", backups, "forked")


def test_the_backup_of_several_members_is_refused(tmp_path, backups):
    with logging_node(tmp_path / "n1", backups, grows=True) as first:
        join = str(first._settings.peer)
        with node_at(tmp_path / "n2", name="n2", join=join, standby=True) as second:
            second.client.set("key", "value")
            eventually(lambda: len(first.status().nodes) == 2)
    assert_refused(tmp_path / "data", backups, "2 members")


def test_a_restore_continues_after_a_kill_at_any_move(tmp_path, backups, monkeypatch):
    count_run(tmp_path / "first", backups)
    data, rename = tmp_path / "data", Path.rename

    def copy_and_rename(path, target):
        if Path(target).parent == data:
            for directory in data, backups:
                shutil.copytree(directory, tmp_path / "killed" / path.name / directory.name)
        return rename(path, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", copy_and_rename)
        count_run(data, backups)
    with pytest.raises(InvalidSettings, match="interrupted"):
        node_at(tmp_path / "killed/state/data").start()
    assert [count_run(one / "data", one / "backups") for one in (tmp_path / "killed").iterdir()] == [2] * 7


def test_a_first_start_that_failed_leaves_an_empty_directory(tmp_path, backups):
    count_run(tmp_path / "first", backups)
    with node_at(None) as other, pytest.raises(InvalidSettings):
        node_at(tmp_path / "data", peer=str(other._settings.peer)).start()
    assert count_run(tmp_path / "data", backups) == 2


@pytest.mark.parametrize(
    "settings",
    [
        {"backup_to": None},
        {"history_ms": 0},
        {"join": "127.0.0.1:2"},
        {"peer": "127.0.0.1:1", "cluster": "n1=127.0.0.1:1,n2=127.0.0.1:2"},
    ],
)
def test_contradictory_settings_are_refused(tmp_path, settings):
    with pytest.raises(InvalidSettings, match=r"restore_if_empty|backup_log_ms"):
        logging_node(tmp_path / "data", tmp_path, restore_if_empty=True, **settings)


def test_an_idle_node_finds_that_its_predecessor_has_written_on(tmp_path, backups, monkeypatch):
    monkeypatch.setattr(upkeep, "FORK_CHECKS_S", range(100))
    with logging_node(tmp_path / "old", backups, restore_if_empty=True) as old:
        old.client.incr("runs")
        wait_for_backup(old)
        with logging_node(tmp_path / "new", backups, restore_if_empty=True) as new:
            wait_for_backup(new)
            old.client.incr("runs")
            eventually(lambda: report(new).forked)
            assert "--log" in report(new).problem


def test_a_run_that_wrote_nothing_reports_no_loss(tmp_path, backups):
    count_run(tmp_path / "data", backups)
    backups.rename(tmp_path / "away")
    with capture_logs() as events, logging_node(tmp_path / "data", backups, restore_if_empty=True) as node:
        assert node.client.get("runs") == b"1"
    assert "backup_log_incomplete" not in [event["event"] for event in events]


def test_a_run_that_writes_nothing_leaves_the_next_runs_numbers_at_the_clock(tmp_path, backups, monkeypatch):
    """Numbers that are ahead of the clock would keep the next full backup from being restored by hand."""
    monkeypatch.setattr("raftkv.backup.full.unpack.CLOCK_TOLERANCE_MS", 0)  # in place of a minute between the runs
    count_run(tmp_path / "first", backups)
    with logging_node(tmp_path / "idle", backups, restore_if_empty=True) as node:
        eventually(lambda: node.status().report.last_backup_ms)
    with logging_node(tmp_path / "next", backups, restore_if_empty=True) as node:
        assert wait_for_backup(node) < time.time_ns() // 1000


def test_a_start_with_a_fast_clock_blocks_no_later_one(tmp_path, backups, monkeypatch):
    def revision(name):
        with logging_node(tmp_path / name, backups, restore_if_empty=True) as node:
            node.client.incr("runs")
            return wait_for_backup(node)

    revision("first")
    with monkeypatch.context() as patch:
        patch.setattr(empty_directory, "build", partial(build, wall_ns=lambda: time.time_ns() + 7200 * 10**9))
        fast = revision("fast")
    assert time.time_ns() // 1000 < fast < revision("right")
    assert count_run(tmp_path / "last", backups) == 4
