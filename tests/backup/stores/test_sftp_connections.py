"""How many connections an SFTP server gets, and a login that needs several attempts."""

import gc
import random

import pytest

import raftkv
from raftkv.backup.continuous.parallel import in_parallel
from raftkv.backup.stores.location import disconnect, locate
from raftkv.backup.stores.transfers import CHUNK_BYTES
from raftkv.errors import BackupError
from raftkv.net.loopback import HOST, Ports
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.long


def get(location, name):
    return location.get(name)


@pytest.fixture
def files(sftp):
    """Provide the contents of the server's files by name. There are enough for all threads."""
    sizes = [CHUNK_BYTES + 1, *range(0, 70_000, 1000)]
    contents = {str(size): random.Random(size).randbytes(size) for size in sizes}
    for name, data in contents.items():
        (sftp.root / name).write_bytes(data)
    return contents


def test_parallel_requests_share_one_connection(sftp, files):
    location = locate(sftp.url("/"))
    assert list(in_parallel(location, get, list(files))) == list(files.values())
    assert len(sftp.passwords) == 1
    disconnect(location)
    wait_until("the connection to be closed", lambda: not sftp.connections)


def test_a_closed_node_has_no_connection_even_without_garbage_collection(sftp, tmp_path, request):
    request.addfinalizer(gc.enable)
    gc.disable()
    options = {"backup_to": sftp.url("/"), "backup_log_ms": 100, "restore_if_empty": True}
    for run in 1, 2:
        with raftkv.Node(tmp_path / str(run), client=None, peer=f"{HOST}:{Ports.free(1).peer[0]}", **options) as node:
            assert node.client.incr("runs") == run
            node.client.wait_for_backup(timeout=DEADLINE_SECONDS)
        wait_until("the connections to be closed", lambda: not sftp.connections)


def test_a_lost_connection_fails_the_requests_of_all_threads(sftp, files):
    def fails(location, name):
        with pytest.raises(OSError, match=r"."):
            location.get(name)

    location = locate(sftp.url("/"))
    sftp.status_for = lambda command: disconnect(location) if command == "read" else None
    assert len(list(in_parallel(location, fails, list(files)))) == len(files)


def test_the_caller_makes_the_requests_of_a_thread_that_cannot_connect(sftp, files):
    def refuse():
        raise ConnectionRefusedError

    location = locate(str(sftp.root))
    location.for_thread = refuse
    assert list(in_parallel(location, get, list(files))) == list(files.values())


@pytest.mark.parametrize("hangs_up", [False, True])
def test_a_login_tries_each_key_and_then_the_password_once(sftp, tmp_path, monkeypatch, hangs_up):
    keys = {str(tmp_path / name): sftp.host_key.generate() for name in ("first", "second")}
    for path, key in keys.items():
        key.write_private_key_file(path)
    monkeypatch.setattr("fsspec.config.conf", {"sftp": {"key_filename": list(keys)}})
    sftp.allows_one_attempt = hangs_up
    assert locate(sftp.url("/")).exists()
    sftp.passwords.clear()
    with pytest.raises(BackupError, match="Authentication"):
        locate(sftp.url("/", password="stale"))
    for sftp.client_key in keys.values():
        assert locate(sftp.url("/", password="stale")).exists()
    assert sftp.passwords == ["stale"]
