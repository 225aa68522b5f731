"""What a split is judged by: the data in each slot, the new nodes, and the move of a standby. No node runs."""

import pytest
from msgspec.structs import replace

from raftkv.admin.diagnosis.groups import cluster_errors
from raftkv.admin.reporter import SILENT
from raftkv.admin.shards.groups import FoundGroup
from raftkv.admin.shards.plan import lack_of_backups, lack_of_space
from raftkv.admin.shards.usage import Usage
from raftkv.codec.split_facts import NodeHoldings
from raftkv.codec.status import BackupLogReport, ClusterStatus, GroupStatus, NodeReport, ShardStatus
from raftkv.errors import StorageError
from raftkv.server.startup.moving import JOINING_PATH, finish_leaving, record_move
from raftkv.storage.disk import OsDisk
from raftkv.support.slots import HOME_SLOT, SLOTS

REPORT = NodeReport(name="n", disk_free_bytes=100, backup_interval_ms=1000, settings={"backup_keep": 5})


def usage(sizes):
    return Usage([0] * SLOTS, [sizes.get(slot, 0) for slot in range(SLOTS)])


def test_the_boundary_halves_the_data_and_otherwise_the_slots():
    """The home slot never moves, and a group with next to no data has no such boundary."""
    everything = range(SLOTS)
    assert usage(dict.fromkeys(everything, 10)).half_of(everything) == range(8192, SLOTS)
    assert usage({15000: 10**6, 16000: 10**6}).half_of(everything) == range(15001, SLOTS)
    assert usage({HOME_SLOT: 10**6, 100: 10**6}).half_of(everything) == range(HOME_SLOT)
    assert usage({15000: 100}).half_of(everything) is None


def test_a_new_node_needs_room_for_the_state():
    """Its disk and its quota count."""
    assert not lack_of_space(REPORT, 100, is_full=False)
    assert lack_of_space(REPORT, 101, is_full=False)
    assert lack_of_space(REPORT, 1, is_full=True)
    assert "quota" in lack_of_space(replace(REPORT, settings={"quota_bytes": 50}), 60, is_full=False)


@pytest.mark.parametrize(
    ("changes", "key", "setting"),
    [
        ({}, "key", ""),
        ({"backup_interval_ms": 500}, "key", ""),
        ({"backup_interval_ms": None}, "key", "backup_to"),
        ({"backup_interval_ms": 2000}, "key", "backup_every_ms"),
        ({"settings": {"backup_keep": 4}}, "key", "backup_keep"),
        ({}, "", "backup_key_file"),
        ({}, "other", "backup_key_file"),
    ],
)
def test_a_new_node_needs_backups_as_good_as_its_groups(changes, key, setting):
    """The finding names the setting."""
    found = lack_of_backups(replace(REPORT, **changes), NodeHoldings(0, key), [(REPORT, NodeHoldings(0, "key"))])
    assert setting in found if setting else not found


def test_a_new_node_needs_the_continuous_backup_of_its_group():
    logging = replace(REPORT, backup_log=BackupLogReport(1000)), NodeHoldings(0, "")
    assert "backup_log_ms" in lack_of_backups(REPORT, NodeHoldings(0, ""), [logging])
    assert not lack_of_backups(*logging, [logging])


def serving(name, report, other=None):
    shards = ShardStatus("f", name, "open", [other] if other else [])
    return FoundGroup(
        name, 0, 1, "n", [], [], [], "serving", "", ClusterStatus("c", "n", 1, [], report=report, shards=shards)
    )


@pytest.mark.parametrize(
    ("report", "seen", "problem"),
    [
        (REPORT, {}, None),
        (replace(REPORT, backup_interval_ms=None), {}, "no backup_to"),
        (replace(REPORT, backup_failures=1), {}, "has failed"),
        (replace(REPORT, last_backup_ms=1), {}, "s old"),
        (REPORT, {"leader": None}, "does not hear"),
        (REPORT, {"same_users": False}, "users"),
        (REPORT, {"other_settings": ["backup_key_file"]}, "backup_key_file"),
    ],
)
def test_serving_groups_must_fit_together(report, seen, problem):
    """`seen` is what home has heard of the other group."""
    home = serving("home", REPORT, replace(GroupStatus("g", 0, 1, [], "n"), **seen))
    found = [one.problem for one in cluster_errors([home, serving("g", report)], SILENT)]
    assert [problem in one for one in found] == ([True] if problem else [])


def test_an_interrupted_departure_is_completed_and_spares_other_files(tmp_path, monkeypatch):
    """The node never has a part of its old data without the record that deletes the rest."""
    for name in "wal", "state", "backups", "set-aside-1":
        (tmp_path / name).mkdir()
    for name in "identity.1", "identity.2", "hard_state", "stamp.3", "raftkv.toml":
        (tmp_path / name).touch()
    disk = OsDisk(tmp_path)
    finish_leaving(disk)
    assert len(disk.list("")) == 9
    record_move(disk, ["n4:1"])

    def fail(path):
        raise StorageError("the disk failed")

    with monkeypatch.context() as patch:
        patch.setattr(disk, "remove_tree", fail)
        with pytest.raises(StorageError):
            finish_leaving(disk)
    finish_leaving(disk)
    assert sorted(disk.list("")) == ["backups", JOINING_PATH, "raftkv.toml", "set-aside-1"]
