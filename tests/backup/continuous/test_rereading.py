"""Readers beside a cluster that deletes its old backups."""

from unittest.mock import Mock

import pytest

from raftkv.backup.continuous import catalog
from raftkv.backup.continuous.rereading import MAX_CHOICES, Pruned, choosing_again
from raftkv.backup.full.archive import Backup, no_progress
from raftkv.backup.restore.automatic import find_newest
from raftkv.backup.stores.location import LocalDirectory, no_warning
from raftkv.codec.recovery import BackupChoice, Plan, Recovery
from raftkv.errors import BackupError
from raftkv.net.addresses import Address
from raftkv.server.config.settings import NodeSettings
from raftkv.server.recovery.backups import read_holding
from raftkv.server.recovery.epoch import build_online
from raftkv.storage.disk import OsDisk
from tests.backup.continuous.model import Directory, created, running
from tests.objects.conftest import node_at
from tests.server.config.nodes import command


def replace_backup(cluster, **options):
    cluster.write()
    cluster.back_up(keep=1, **options)


def before_read(patch, number, disturb):
    """Call `disturb` before the request `number` for a file or a listing. Return a list with an item for each request."""
    requests = []

    def counting(request):
        def counted(directory, *arguments):
            requests.append(request)
            if len(requests) == number:
                disturb()
            return request(directory, *arguments)

        return counted

    for name in "get", "names", "directories":
        patch.setattr(Directory, name, counting(getattr(Directory, name)))
    return requests


@pytest.mark.parametrize("has_backup", [True, False])
def test_a_restore_succeeds_whenever_the_cluster_prunes(has_backup):
    for number in range(1, 100):
        cluster = created()
        cluster.segments(2)
        before = (running(cluster) if has_backup else cluster).state
        with pytest.MonkeyPatch.context() as patch:
            requests = before_read(
                patch, number, lambda cluster=cluster: (cluster.segments(2), replace_backup(cluster))
            )
            assert choosing_again(cluster.bucket.restored) >= before
        if len(requests) < number:
            return
    pytest.fail("the restore does not end")


def test_a_node_does_not_start_empty_because_the_only_backup_was_just_replaced():
    cluster = created()
    cluster.back_up(has_log=False)
    with pytest.MonkeyPatch.context() as patch:
        before_read(patch, 2, lambda: replace_backup(cluster, has_log=False))
        replay = choosing_again(lambda: find_newest(cluster.bucket.root, None, "raftkv", no_warning))
    assert replay is not None


@pytest.mark.parametrize("harm", ["lose", "corrupt"])
def test_damage_is_reported_although_the_cluster_writes_on(harm, monkeypatch):
    cluster = running(created())
    getattr(cluster.bucket, harm)(cluster.segments(2)[0])
    before_read(monkeypatch, 6, lambda: cluster.segments(1))
    with pytest.raises(BackupError, match="--at") as failure:
        cluster.bucket.restored()
    assert not isinstance(failure.value, Pruned)


def test_a_reader_that_is_always_too_slow_gives_up_without_suggesting_damage(monkeypatch):
    cluster, load, attempts = running(created()), Backup.load, []
    monkeypatch.setattr(Backup, "load", lambda *given: (attempts.append(replace_backup(cluster)), load(*given)))
    with pytest.raises(Pruned, match="backup_keep"):
        choosing_again(cluster.bucket.restored)
    assert len(attempts) == MAX_CHOICES


@pytest.fixture
def location(tmp_path, monkeypatch):
    """A location whose cluster replaces its only full backup once, when a reader has just listed it."""
    cluster, path, read = running(created()), tmp_path / "backups", catalog.Catalog.choose

    def copy_files():
        for file in [file for file in path.rglob("*") if file.is_file()]:
            file.unlink()
        for name, data in cluster.bucket.files.items():
            (file := path / name.removeprefix("bucket/")).parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(data)

    def prune_once(listed, *arguments):
        if isinstance(listed.location, LocalDirectory):
            monkeypatch.setattr(catalog.Catalog, "choose", read)
            replace_backup(cluster)
            cluster.segments(1)
            copy_files()
        return read(listed, *arguments)

    copy_files()
    monkeypatch.setattr(catalog.Catalog, "choose", prune_once)
    return path


@pytest.mark.long
@pytest.mark.parametrize(
    "words", ["verify", "export", "list", "rollback --yes", "restore --data-dir {} --name n1 --peer 127.0.0.1:1"]
)
def test_a_command_chooses_again(location, tmp_path, words):
    name, *options = words.format(tmp_path / "data").split()
    assert "missing" not in command("backup", name, location, *options)


@pytest.mark.long
@pytest.mark.parametrize("step", ["compare", "build"])
def test_a_recovery_chooses_again(location, tmp_path, step):
    addresses = {"client": Address("127.0.0.1", 1), "peer": Address("127.0.0.1", 2)}
    settings = NodeSettings(name="n1", data_dir=tmp_path / "n1", backup_to=str(location), **addresses)
    choice = BackupChoice(str(location))
    if step == "compare":
        reached = read_holding(settings, choice, no_warning, lambda: False).reach
    else:
        recovery, plan = Recovery(bytes(16), 1, 1, "n1", {"n1": "127.0.0.1:2"}), Plan({}, 0, choice, uses_backup=True)
        _, reached = build_online(settings, OsDisk(tmp_path / "n1"), recovery, plan, Mock(), no_progress, lambda: False)
    assert reached.index == 5


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
def test_a_start_chooses_again(location, tmp_path):
    with node_at(tmp_path / "data", backup_to=location, restore_if_empty=True) as node:
        assert node.client.get("writes") == b"5"
