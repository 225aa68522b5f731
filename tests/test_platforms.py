"""What differs on macOS, by mocks."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftkv.net import unix
from raftkv.server.lua.process import LuaProcess
from raftkv.storage.meeting_point import MeetingPoint, socket_path
from tests import processes
from tests.server.lua.rig import Rig

MACOS = SimpleNamespace(platform="darwin")
UNLIMITED_FILES = """
import os, runpy, sys
os.sysconf = lambda name: 2**63 - 1
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def test_scripts_run_without_a_limit_on_open_files(monkeypatch):
    """That limit does not fit a C int."""
    start, lua = subprocess.Popen, LuaProcess("n1", 60_000, 8 << 20)

    def start_with_mock(command, **options):
        return start([*command[:3], "-c", UNLIMITED_FILES, *command[3:]], **options)

    monkeypatch.setattr(subprocess, "Popen", start_with_mock)
    try:
        assert Rig(lua).eval("return 1") == 1
    finally:
        lua.release()


def test_a_node_is_shared_on_a_long_path_without_proc(tmp_path, monkeypatch):
    """The socket stays in the data directory, and the temporary link is private and removed."""
    monkeypatch.setattr(unix, "sys", MACOS)
    data_dir = tmp_path / ("long" * 40)
    point = MeetingPoint(data_dir)
    with point.listening() as (listener, _), point.connect() as guest, listener.accept()[0] as host:
        guest.sendall(b"x")
        assert host.recv(1) == b"x"
        with unix.unix_address(socket_path(data_dir)) as address:
            private = Path(address).parents[1]
            assert private.stat().st_mode & 0o777 == 0o700
        assert not private.exists()
        assert socket_path(data_dir).is_socket()
    with pytest.raises(FileNotFoundError):
        point.connect()


@pytest.mark.skipif(not shutil.which("ps"), reason="needs ps")
def test_live_and_dead_processes_are_distinguished_without_proc(monkeypatch):
    """Otherwise every test that waits for the end of a process would pass at once."""
    monkeypatch.setattr(processes, "sys", MACOS)
    with subprocess.Popen([sys.executable, "-S", "-c", ""]) as ended:
        assert not processes.is_dead(os.getpid())
    assert processes.is_dead(ended.pid)
