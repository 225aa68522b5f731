"""The temporary folder of a node's socket."""

import socket
import tempfile
from unittest.mock import Mock

import pytest

from raftkv.net.unix import unix_address
from raftkv.server.clients.client_socket import bound_socket, temporary_socket_path

pytestmark = pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="this Python is not on Linux")


def test_the_next_node_removes_only_the_folder_of_a_killed_one(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    running, starting, killed, new = (temporary_socket_path() for _ in range(4))
    foreign = tmp_path / "raftkv-other" / "socket"
    with bound_socket(running):
        for path in (starting, killed, foreign):
            path.parent.mkdir()
        for path in (killed, foreign):
            with socket.socket(socket.AF_UNIX) as left, unix_address(path) as address:
                left.bind(address)
        with bound_socket(new):
            assert set(tmp_path.iterdir()) == {path.parent for path in (running, starting, foreign, new)}


def test_without_a_temporary_directory_the_socket_is_in_memory(monkeypatch):
    """A container with a read-only root has none."""
    monkeypatch.setattr(tempfile, "gettempdir", Mock(side_effect=FileNotFoundError))
    assert temporary_socket_path().is_relative_to("/dev/shm")
