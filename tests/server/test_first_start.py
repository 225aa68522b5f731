"""A founder listens while the server is imported, and skips its later wait only if nothing has connected."""

from __future__ import annotations

import dataclasses
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftkv.errors import DirectoryInUse
from raftkv.net.loopback import HOST, Ports, is_free
from raftkv.server.settings import Address, NodeSettings
from raftkv.server.startup.first_start import import_while_listening, listen_while
from raftkv.server.startup.founding import listen_seconds
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.wal import LOCK_PATH
from tests.tls.certificates import settings_for, write_certificates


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


def test_a_reload_of_the_certificates_reaches_the_started_node(tmp_path: Path) -> None:
    """`Node.reload_tls` uses the settings from before the wait."""
    given = dataclasses.replace(founder(None), **settings_for(write_certificates(tmp_path)), called=str)
    started = listen_while(lambda: None, given)
    assert started.undialed
    assert started.tls is given.tls is not None


def test_nothing_is_held_while_another_thread_may_fork(tmp_path: Path) -> None:
    """Only a running node's lock is released in a forked child."""
    settings = founder(tmp_path)
    with ThreadPoolExecutor() as pool:
        assert pool.submit(import_while_listening, settings, "never.imported").result() is settings
    assert not any(tmp_path.iterdir())


@pytest.mark.long
def test_the_command_waits_during_its_imports(tmp_path: Path) -> None:
    """The program ends where `raftkv node` has completed its wait."""
    program = """
import sys
from raftkv.server.startup import first_start
from raftkv_cli.main import main
first_start._as_undialed = lambda settings: sys.exit(7 if "raftkv.server.server" in sys.modules else 1)
main()
"""
    ports = Ports.free(1)
    addresses = ["--client", f"{HOST}:{ports.client[0]}", "--peer", f"{HOST}:{ports.peer[0]}"]
    command = [sys.executable, "-c", program, "node", "--stop-at-end-of-input", *addresses]
    assert subprocess.call(command, cwd=tmp_path, stdin=subprocess.DEVNULL, timeout=60) == 7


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


@pytest.mark.long
def test_the_state_machine_is_not_imported_before_the_wait(tmp_path: Path) -> None:
    """It is the slowest part of the server to import."""
    program = "import sys, raftkv; raftkv.Node('data'); print('raftkv.kv.state_machine' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, timeout=60) == "False\n"
