"""Real nodes with `take_over`: what a start does with the predecessor, and with the data in its own directory."""

import shutil
import socket
from pathlib import Path

import pytest

from raftkv.embedded.node import _DefaultAddress
from raftkv.errors import InvalidSettings, RaftkvError
from raftkv.net.loopback import HOST
from tests.backup.continuous.nodes import logging_node, wait_for_backup, wait_for_full_backup
from tests.backup.restored_nodes import run
from tests.waiting import wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def instance(directory, destination, **settings):
    return logging_node(directory, destination, **{"restore_if_empty": True, "take_over": True} | settings)


def count_run(directory, destination, **settings):
    with instance(directory, destination, **settings) as node:
        return node.client.incr("runs")


def test_an_old_directory_continues_with_the_writes_of_its_successor(tmp_path, backups):
    assert [count_run(tmp_path / name, backups, backup_keep=1) for name in "abba"] == [1, 2, 3, 4]
    assert count_run(None, backups) == 5


def test_the_setting_is_turned_on_and_off_for_a_lasting_disk(tmp_path, backups):
    data = tmp_path / "data"
    assert [count_run(data, backups, take_over=is_on) for is_on in (False, True, True)] == [1, 2, 3]
    assert count_run(tmp_path / "elsewhere", backups) == 4
    with pytest.raises(InvalidSettings, match="may be newer"):
        count_run(data, backups, take_over=False, restore_if_empty=False)
    assert count_run(data, backups, take_over=False) == 5
    assert count_run(data, backups, take_over=False, restore_if_empty=False) == 6
    assert count_run(data, backups) == 7
    assert len([*data.glob(".before-take-over-*/state")]) == 2


def test_writes_that_were_never_uploaded_are_kept(tmp_path, backups):
    data = tmp_path / "data"
    count_run(data, backups, take_over=False)
    count_run(data, tmp_path / "away", take_over=False)
    with pytest.raises(InvalidSettings, match="may lack"):
        count_run(data, backups)
    assert [count_run(data, backups, take_over=is_on) for is_on in (False, True)] == [3, 4]


def test_a_directory_that_is_newer_than_the_backup_is_kept(tmp_path, backups):
    data, empty = tmp_path / "data", tmp_path / "empty"
    empty.mkdir()
    count_run(data, backups)
    older = shutil.copytree(backups, tmp_path / "older")
    count_run(data, backups)
    for location in older, empty:
        with pytest.raises(InvalidSettings, match="lacks writes"):
            count_run(data, location)
    (data / ".take-over").unlink()
    assert [count_run(data, empty, take_over=is_on) for is_on in (False, True)] == [3, 4]


@pytest.mark.sample(2)
@pytest.mark.parametrize("moves", range(1, 14))
def test_a_start_continues_after_a_failure_at_any_move(tmp_path, backups, monkeypatch, moves):
    data, rename, done = tmp_path / "data", Path.rename, []
    count_run(data, backups, take_over=False)

    def fail(path, target):
        if data in (path.parent, Path(target).parent):
            done.append(path)
        if len(done) > moves:
            raise OSError("killed")
        return rename(path, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", fail)
        with pytest.raises(InvalidSettings, match="killed"):
            count_run(data, backups)
    assert count_run(data, backups) == 2
    assert [*data.glob(".before-take-over-*/state")]


def test_the_programs_own_files_stay_in_the_directory(tmp_path, backups):
    count_run(tmp_path / "data", backups)
    (tmp_path / "data/notes.txt").write_text("mine")
    assert count_run(tmp_path / "data", backups) == 2
    assert (tmp_path / "data/notes.txt").read_text() == "mine"


@pytest.mark.parametrize("interval_ms", [20, 3_600_000], ids=["while it runs", "as it stops"])
def test_an_emptied_location_is_filled_again(tmp_path, backups, interval_ms):
    with instance(tmp_path / "first", backups, backup_log_ms=interval_ms) as node:
        node.client.incr("runs")
        wait_until("the first backup", lambda: node.status().report.last_backup_ms)
        for number, path in enumerate([*backups.iterdir()]):
            path.rename(tmp_path / f"deleted-{number}")
        if interval_ms == 20:
            wait_until("a new segment", lambda: [*backups.glob("*/*/*")])
    assert count_run(tmp_path / "second", backups) == 2


def test_a_rollback_fences_the_running_instance(tmp_path, backups):
    with instance(tmp_path / "bad", backups) as node:
        wait_for_full_backup(backups)  # retention deletes the log before the oldest one
        node.client.incr("runs")
        good = wait_for_backup(node)
        node.client.set("runs", 100)
        run("rollback", backups, "--at", str(good), "--yes")
        with pytest.raises(RaftkvError, match="fenced"):
            node.client.incr("runs")
    assert count_run(tmp_path / "next", backups) == 2


def test_a_restart_moves_off_a_default_peer_port_that_is_in_use(tmp_path, backups):
    count_run(tmp_path / "data", backups)
    with socket.create_server((HOST, 0)) as other:
        default = _DefaultAddress(f"{HOST}:{other.getsockname()[1]}")
        assert count_run(tmp_path / "data", backups, peer=default) == 2


@pytest.mark.parametrize("settings", [{"restore_if_empty": False}, {"backup_to": "memory://a"}])
def test_settings_that_cannot_be_made_safe_are_refused(tmp_path, settings):
    with pytest.raises(InvalidSettings, match="take_over"):
        instance(tmp_path / "data", tmp_path, **settings)
