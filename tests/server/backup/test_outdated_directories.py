"""A node with `restore_if_empty` that starts on a directory with data, after other runs have used its backup."""

import shutil
from contextlib import contextmanager
from functools import partial

import pytest

from raftkv.errors import BackupError, Unavailable
from tests.backup.continuous.nodes import logging_node, wait_for_backup
from tests.backup.restored_nodes import run
from tests.objects.conftest import eventually, node_at

pytestmark = pytest.mark.usefixtures("own_logging")

DISPENSABLE = "outdated.*Move the directory away"
NEEDED = "outdated.*Keep both"


class Program:
    """Its directories are named by letters."""

    def __init__(self, root):
        self.root, self.backups = root, root / "backups"
        self.backups.mkdir()

    def node(self, name, **settings):
        start = node_at if "history_ms" in settings else partial(node_at, backup_log_ms=20)
        return start(self.root / name, backup_to=self.backups, restore_if_empty=True, **settings)

    def add(self, name, amount=1, **settings):
        with self.node(name, **settings) as node:
            return node.client.execute("INCRBY", "sum", amount)

    def read(self, name, **settings):
        with self.node(name, **settings) as node:
            return int(node.client.get("sum"))

    @contextmanager
    def store_away(self):
        away = self.backups.rename(self.root / "away")
        yield
        away.rename(self.backups)

    def add_without_upload(self, name, amount):
        with self.store_away():
            self.add(name, amount)

    def copy(self, name, to):
        shutil.copytree(self.root / name, self.root / to)

    def use_new_location(self):
        self.backups = self.root / "new"
        self.backups.mkdir()

    def assert_refused(self, name, reason, **settings):
        with pytest.raises(BackupError, match=reason):
            self.read(name, **settings)


@pytest.fixture
def program(tmp_path, monkeypatch):
    monkeypatch.setattr("raftkv.server.backup.uploader.FINISH_S", 1.0)
    return Program(tmp_path)


@pytest.mark.long
def test_a_directory_that_a_later_run_has_continued_is_refused(program):
    assert [program.add(name) for name in "abb"] == [1, 2, 3]
    program.assert_refused("a", DISPENSABLE)
    assert program.add("c") == 4
    program.use_new_location()
    assert program.add("a") == 2


@pytest.mark.simulated
def test_it_is_refused_after_retention_has_deleted_its_log(program):
    program.add("a")
    [log] = program.backups.glob("*-log-*")
    assert [program.add(name, backup_keep=1) for name in "bcd"] == [2, 3, 4]
    assert not log.exists()
    program.assert_refused("a", NEEDED)


@pytest.mark.simulated
@pytest.mark.parametrize("is_copy", [False, True], ids=["restored", "copied"])
def test_it_stops_when_its_store_returns(program, is_copy):
    program.add("a")
    if is_copy:
        program.copy("a", "b")
    assert program.add("b") == 2
    away = program.backups.rename(program.root / "away")
    with program.node("a") as node:
        for _ in range(10):
            node.client.incr("other")
        away.rename(program.backups)
        eventually(lambda: node._ownership.run.ends(0))
        with pytest.raises(Unavailable, match=NEEDED):
            node.client.get("sum")
    assert program.add("c") == 3


@pytest.mark.simulated
def test_the_only_directory_with_all_writes_starts_after_runs_that_only_read(program):
    program.add("a", 5)
    program.add_without_upload("a", 100)
    assert [program.read(name) for name in "bca"] == [5, 5, 105]
    program.assert_refused("d", "forked")


@pytest.mark.simulated
def test_a_directory_with_writes_that_the_backup_lacks_is_not_called_dispensable(program):
    program.add("a", 5)
    program.add_without_upload("a", 100)
    assert [program.add("b"), program.read("c")] == [6, 6]
    program.assert_refused("a", NEEDED)
    program.use_new_location()
    assert program.read("a") == 105


@pytest.mark.simulated
def test_a_directory_whose_writes_were_rolled_back_is_not_called_dispensable(program):
    with program.node("a") as node:
        node.client.set("sum", 1)
        before = wait_for_backup(node)
        node.client.set("sum", 2)
    run("rollback", program.backups, "--at", before, "--yes")
    assert program.read("b") == 1
    program.assert_refused("a", NEEDED)


@pytest.mark.simulated
@pytest.mark.parametrize("later_run", [Program.add, Program.read])
def test_a_copy_that_has_reused_indexes_is_not_called_dispensable(program, later_run):
    program.add("a")
    program.copy("a", "copy")
    assert [program.add(name) for name in "aaa"] == [2, 3, 4]
    later_run(program, "b")
    program.add_without_upload("copy", 100)
    program.assert_refused("copy", NEEDED)


@pytest.mark.simulated
@pytest.mark.parametrize("settings", [{}, {"history_ms": 0}], ids=["segments", "full backups"])
def test_an_earlier_copy_is_refused(program, settings):
    program.add("a", **settings)
    program.copy("a", "copy")
    assert program.add("a", **settings) == 2
    program.assert_refused("copy", "earlier copy", **settings)
    assert [program.read(name, **settings) for name in "ab"] == [2, 2]
    program.use_new_location()
    assert program.read("copy", **settings) == 1


@pytest.mark.simulated
@pytest.mark.parametrize("later_run", [Program.read, Program.add])
def test_an_earlier_copy_is_refused_after_restarts_without_its_store(program, later_run):
    program.add("a")
    program.copy("a", "copy")
    assert program.add("a", 100) == 101
    with program.store_away():
        for _ in range(10):  # its log grows beyond the backup's
            later_run(program, "copy")
    program.assert_refused("copy", "earlier copy.*Keep both")
    with node_at(program.root / "copy") as node:
        own = int(node.client.get("sum"))
    program.assert_refused("copy", "earlier copy.*Keep both")
    assert program.read("b") == 101
    program.use_new_location()
    assert [program.add("copy"), program.add("copy")] == [own + 1, own + 2]


@pytest.mark.simulated
def test_a_copy_with_all_writes_starts_after_the_original_has_uploaded_them(program):
    program.add("a")
    with program.store_away():
        assert [program.add("a") for _ in range(2)] == [2, 3]
    program.copy("a", "copy")
    assert [program.read("a"), program.add("copy"), program.add("b")] == [3, 4, 5]


@pytest.mark.simulated
def test_an_earlier_copy_starts_if_it_lacks_no_write(program):
    program.add("a")
    program.copy("a", "copy")
    assert [program.read("a"), program.add("copy"), program.read("b")] == [1, 2, 2]


@pytest.mark.long
def test_a_copy_that_has_superseded_the_backup_starts(program):
    program.add("a")
    program.copy("a", "copy")
    assert [program.add("a") for _ in range(4)] == [2, 3, 4, 5]
    program.add("a", history_ms=0)  # it ends with a full backup
    with logging_node(program.root / "copy", program.backups) as node:
        node.client.set("sum", 100)
    assert program.read("copy") == 100
