"""An SFTP server that fails, stalls or offers fsync."""

import itertools
import socket
import threading

import pytest

from raftkv.backup.stores import transfers
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.long

NO_SUCH_FILE, DENIED, FAILURE, UNSUPPORTED = 2, 3, 4, 8


@pytest.mark.parametrize(("offered", "sizes"), [(True, [65_536, 100_000]), (False, [])])
def test_a_file_is_synced_in_steps_if_the_server_offers_it(sftp, monkeypatch, offered, sizes):
    monkeypatch.setattr("raftkv.backup.stores.sftp_files.SYNC_BYTES", 65_536)
    sftp.offers_fsync = offered
    locate(sftp.url("/")).put("file", bytes(100_000))
    assert sftp.synced_sizes == sizes


@pytest.mark.parametrize("status", [DENIED, UNSUPPORTED])
def test_a_server_may_rule_out_the_sync_that_it_offered(sftp, status):
    sftp.offers_fsync, sftp.status_for = True, {"extended": status}.get
    locate(sftp.url("/")).put("file", b"data")
    assert (sftp.root / "file").read_bytes() == b"data"


@pytest.mark.parametrize("command", ["open", "write", "extended", "close"])
def test_a_failure_of_any_step_fails_the_upload(sftp, command):
    sftp.offers_fsync, sftp.status_for = True, {command: FAILURE}.get
    with pytest.raises(OSError, match="Failure"):
        locate(sftp.url("/")).put("file", b"data")


@pytest.mark.parametrize("status", [NO_SUCH_FILE, FAILURE])
@pytest.mark.parametrize("command", ["readdir", "read"])
def test_an_error_halfway_is_neither_the_end_nor_a_missing_file(sftp, command, status):
    (sftp.root / "file").write_bytes(bytes(100_000))
    location, numbers = locate(sftp.url("/")), itertools.count()
    sftp.status_for = lambda asked: status if asked == command and next(numbers) else None
    with pytest.raises(OSError, match=r"No such file|Failure") as raised:
        location.names() if command == "readdir" else location.get("file")
    assert not isinstance(raised.value, FileNotFoundError)


@pytest.mark.parametrize("method", ["exists", "names"])
def test_a_directory_that_may_not_be_examined_is_neither_missing_nor_empty(sftp, method):
    sftp.status_for = {"stat": DENIED}.get
    with pytest.raises(PermissionError):
        getattr(locate(sftp.url("/")), method)()


def test_a_lost_connection_does_not_end_a_listing(sftp):
    location = locate(sftp.url("/"))
    [connection] = sftp.connections
    sftp.status_for = lambda command: connection.request.shutdown(socket.SHUT_RDWR) if command == "readdir" else None
    with pytest.raises(ConnectionError):
        location.names()


@pytest.mark.parametrize("command", ["init", "write"])
def test_a_server_that_hangs_is_given_up(sftp, monkeypatch, command):
    monkeypatch.setattr(transfers, "STALL_S", 0.5)
    released = threading.Event()

    def hang(asked):
        if asked == command:
            released.wait(DEADLINE_SECONDS)

    sftp.status_for = hang
    with pytest.raises((BackupError, TimeoutError)):
        locate(sftp.url("/")).put("file", b"data")
    released.set()


def test_a_connection_that_takes_no_more_data_is_given_up(monkeypatch):
    from paramiko import Packetizer

    from raftkv.backup.stores.sftp import _Socket

    monkeypatch.setattr(transfers, "STALL_S", 0.05)
    near, far = socket.socketpair()
    with far, _Socket(fileno=near.detach()) as connection:
        connection.settimeout(0.01)
        with pytest.raises(EOFError):
            Packetizer(connection).write_all(bytes(16 << 20))
