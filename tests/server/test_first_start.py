"""A founder listens while the server is imported, and skips its later wait only if nothing has connected."""

from __future__ import annotations

import dataclasses
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.errors import DirectoryInUse
from raftkv.net.loopback import HOST, Ports, is_free
from raftkv.server.first_start import listen_while
from raftkv.server.founding import listen_seconds
from raftkv.server.settings import Address, NodeSettings
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.wal import LOCK_PATH


def founder(directory: Path | None) -> NodeSettings:
    peer = Address(HOST, Ports.free(1).peer[0])
    return NodeSettings(name="n1", data_dir=directory, client=peer, peer=peer, private=True, cluster={"n1": peer})


def test_a_founder_waits_only_once(tmp_path: Path) -> None:
    """It holds the directory and the port meanwhile, and then releases both."""
    settings = founder(tmp_path)

    def load() -> None:
        assert not is_free(settings.peer.port)
        with pytest.raises(DirectoryInUse):
            OsDisk(tmp_path).lock(LOCK_PATH)

    assert listen_seconds(listen_while(load, settings)) == 0 < listen_seconds(settings)
    assert is_free(settings.peer.port)
    OsDisk(tmp_path).lock(LOCK_PATH).release()


def test_a_caller_that_gave_up_during_the_import_counts() -> None:
    """The server then listens for the whole time."""
    settings = founder(None)
    assert listen_while(lambda: socket.create_connection((HOST, settings.peer.port)).close(), settings) is settings


def test_a_used_directory_is_left_to_the_server(tmp_path: Path) -> None:
    """Nothing is added to it."""
    (tmp_path / "notes").touch()
    settings = founder(tmp_path)
    assert listen_while(pytest.fail, settings) is settings
    assert OsDisk(tmp_path).list("") == ["notes"]


def test_only_a_default_port_is_given_up() -> None:
    """The server reports that any other is in use."""
    settings = founder(None)
    default = dataclasses.replace(settings, default_ports=("peer",), called=str)
    with socket.create_server((HOST, settings.peer.port)):
        assert listen_while(pytest.fail, settings) is settings
        assert listen_while(pytest.fail, default).peer != settings.peer


def test_the_state_machine_is_not_imported_before_the_wait(tmp_path: Path) -> None:
    """It is the slowest part of the server to import."""
    program = "import sys, raftkv; raftkv.Node('data'); print('raftkv.kv.state_machine' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, timeout=60) == "False\n"
