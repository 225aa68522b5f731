"""The Lua process can reach nothing but its pipes, and the node does not trust what comes out of them."""

import os
import select
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from raftkv.kv.scripts.interpreter import ScriptAborted
from raftkv.server.lua import process as process_module
from raftkv.server.lua.process import LuaProcess
from tests.server.lua.rig import Rig

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="seccomp is part of Linux")

_CONFINED = """
import os, socket, sys
directory, folder, port, inherited = sys.argv[1:]
sys.path.append(directory)
from confinement import confine
print(repr(confine(8 << 20)), dict(os.environ))
for name, call in {
    "read": lambda: open(folder + "/kept").close(),
    "create": lambda: open(folder + "/new", "w").close(),
    "delete": lambda: os.unlink(folder + "/kept"),
    "rename": lambda: os.rename(folder + "/kept", folder + "/renamed"),
    "truncate": lambda: os.truncate(folder + "/kept", 0),
    "mkdir": lambda: os.mkdir(folder + "/directory"),
    "stat": lambda: os.stat(folder),
    "inherited": lambda: os.write(int(inherited), b"more"),
    "connect": lambda: socket.socket().connect(("127.0.0.1", int(port))),
    "fork": lambda: os.fork() or os._exit(0),
    "signal": lambda: os.kill(os.getppid(), 0),
    "allocate": lambda: bytes(1 << 30),
    "exec": lambda: os.execv(sys.executable, [sys.executable, "-c", "print('exec')"]),
}.items():
    try:
        call()
        print(name)
    except (OSError, MemoryError):
        pass
print("done", flush=True)
"""


@pytest.fixture
def process():
    process = LuaProcess("n1", 60_000, 8 << 20)
    yield process
    process.close()
    process.release()


def test_a_confined_process_cannot_use_files_sockets_or_processes(tmp_path):
    """Each ordinary call fails, and leaves the test's file and listener untouched."""
    (tmp_path / "kept").write_text("data")
    with socket.create_server(("127.0.0.1", 0)) as listener, open(tmp_path / "kept", "a") as file:
        arguments = (Path(process_module.__file__).parent, tmp_path, listener.getsockname()[1], file.fileno())
        command = [sys.executable, "-I", "-S", "-c", _CONFINED, *map(str, arguments)]
        done = subprocess.run(command, capture_output=True, text=True, pass_fds=[file.fileno()], check=False)
        assert done.stdout.splitlines() == ["'' {}", "done"], done.stderr
        assert not select.select([listener], [], [], 0)[0]
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"kept": "data"}


def test_the_lua_process_is_confined(process, monkeypatch):
    """All its threads are filtered, and it has neither the node's variables nor its descriptors."""
    monkeypatch.setenv("RAFTKV_PASSWORD", "secret")
    assert Rig(process).eval("return 1") == 1
    child = Path(f"/proc/{process._child.pid}")
    assert b"secret" not in (child / "environ").read_bytes()
    assert sorted(os.listdir(child / "fd")) == ["0", "1", "2"]
    for thread in (child / "task").iterdir():
        assert {"Seccomp:\t2", "NoNewPrivs:\t1"} <= set((thread / "status").read_text().splitlines())


def test_a_malformed_frame_only_aborts_the_script(process, monkeypatch):
    """No call is made, and no other exception reaches the node."""
    results = [[], [1], [1, 2], [6, b"x"], [4, b"key"], [9], {"a": 1}, "text", 1 << 63]
    frames = [(b"r", msgspec.msgpack.encode(one)) for one in results]
    frames += [(b"r", b"\x92\x03" * depth + b"\x01") for depth in (100, 100_000)]
    frames += [(b"r", b""), (b"2", b"\x90"), (b"a", b"\x01"), (b"l", b""), (b"?", b"x")]
    calls = SimpleNamespace(call=pytest.fail, check=pytest.fail)
    monkeypatch.setattr(process, "_send", lambda data: None)
    for frame in frames:
        monkeypatch.setattr(process, "_receive", lambda frame=frame: frame)
        with pytest.raises(ScriptAborted, match="malformed"):
            process.run(b"sha", [], [], 0, calls)
