"""`raftkv history purge` erases the content of deleted files, or says that it is left."""

import pytest

import raftkv
from tests.admin.history.commands import run
from tests.objects.conftest import make_node as make_node

pytestmark = pytest.mark.long

SECRET = b"someone@example.com"
PURGE = "history", "purge", "--yes"


@pytest.fixture(autouse=True)
def leases_that_outlast_a_purge(monkeypatch):
    monkeypatch.setattr("raftkv.fs.leases.TTL_MS", 3000)


def test_a_purge_right_after_a_deletion_erases_the_content(make_node, tmp_path):
    node = make_node().start()
    fs = raftkv.fs.FileSystem(node)
    fs.pipe({"/people": SECRET, "/kept": b"kept"})
    fs.rm("/people")
    run(node, *PURGE)
    assert fs.cat("/kept") == b"kept"
    node.close()
    files = [path for path in tmp_path.rglob("*") if path.is_file() and path.stat().st_size < 10**7]
    assert files
    assert not [path for path in files if SECRET in path.read_bytes()]


def test_a_purge_fails_rather_than_break_the_reader_of_a_deleted_file(make_node):
    node = make_node().start()
    fs = raftkv.fs.FileSystem(node)
    fs.pipe("/people", SECRET)
    with fs.open("/people") as file:
        fs.rm("/people")
        assert "deleted files" in run(node, *PURGE, exit_code=1)
        assert file.read() == SECRET
