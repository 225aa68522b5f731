"""An embedded node in a host that is short of descriptors, has closed its streams, or is not the `python` command."""

import os
import runpy
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

import raftkv
from raftkv.net.loopback import HOST, Ports
from raftkv.support.interpreter import child_command, python_executable
from tests.waiting import DEADLINE_SECONDS, run_program, wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="this Python is not on Linux")


def run(tmp_path, program):
    return run_program([sys.executable, "-c", program], cwd=tmp_path)


@pytest.mark.parametrize("host", ["/usr/bin/uwsgi_python311", "", None])
def test_children_get_the_installed_python_where_the_host_is_another_program(tmp_path, monkeypatch, host):
    monkeypatch.setattr(sys, "executable", host)
    monkeypatch.setattr(sys, "orig_argv", [])
    monkeypatch.setattr(sys, "base_exec_prefix", str(tmp_path))
    with pytest.raises(FileNotFoundError, match=r"sys\.executable"):
        python_executable()
    installed = tmp_path / "bin" / "python{}.{}".format(*sys.version_info)
    installed.parent.mkdir()
    installed.touch()
    assert python_executable() == str(installed)


def test_a_frozen_application_is_never_started_as_python(monkeypatch):
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    with pytest.raises(FileNotFoundError):
        python_executable()


@pytest.mark.parametrize("module", ["backup.full.child", "backup.upload.worker", "server.lua.child", "tasks.guard"])
def test_a_frozen_application_stands_in_for_each_child_process(monkeypatch, module):
    hook, calls = str(Path(raftkv.__file__).parent / "pyinstaller" / "rthooks" / "run_child.py"), []
    monkeypatch.setattr(sys, "raftkv_child_flag", None, raising=False)
    monkeypatch.setattr(f"raftkv.{module}.main", lambda *arguments: calls.append(arguments))
    runpy.run_path(hook)
    monkeypatch.setattr(sys, "argv", [*child_command(f"raftkv.{module}", "-I"), "argument"])
    with pytest.raises(SystemExit):
        runpy.run_path(hook)
    assert calls == [("argument",)]


@pytest.mark.long
def test_a_program_without_standard_streams_outlives_its_node(tmp_path):
    run(tmp_path, "import os, raftkv; os.closerange(0, 3); raftkv.Node('data', client=None).start().close()")


@pytest.mark.long
def test_the_exit_waits_for_a_daemon_thread_that_derives_a_key(tmp_path):
    program = """
import hashlib, threading, time
from raftkv.backup.full.encryption import Cipher
def scrypt(*arguments, **options):
    began.set()
    time.sleep(0.3)
    print("derived", flush=True)
    return bytes(64)
hashlib.scrypt, began = scrypt, threading.Event()
threading.Thread(target=Cipher, args=(b"passphrase", b"salt"), daemon=True).start()
began.wait()
"""
    assert run(tmp_path, program).stdout == "derived\n"


@pytest.mark.long
def test_a_node_closes_after_the_exit_handlers_of_rocksdb(tmp_path):
    """uWSGI finalizes Python from an exit handler that is older than those."""
    program = f"""
import ctypes, raftkv
c_library = ctypes.PyDLL(None)
c_library.on_exit(ctypes.pythonapi.Py_FinalizeEx, None)
print(raftkv.Node("data", client=None, peer="{HOST}:{Ports.free(1).peer[0]}").start().client.incr("starts"), flush=True)
c_library.exit(0)
"""
    assert [(done.stdout, done.stderr) for done in (run(tmp_path, program) for _ in "12")] == [("1\n", ""), ("2\n", "")]


@pytest.mark.long
def test_a_store_that_is_written_to_and_left_open_after_those_handlers_lets_the_process_exit(tmp_path):
    """The first write at a version with blob files sets an option, and a failed node leaves its store open."""
    program = """
import atexit, ctypes, pathlib
from raftkv.storage.state import blob_files
from raftkv.storage.state.rocksdb import RocksStore
c_library = ctypes.PyDLL(None)
c_library.on_exit(ctypes.pythonapi.Py_FinalizeEx, None)
stores = [RocksStore(pathlib.Path("state"))]
blob_files.allows_blob_files = lambda position_row: True
atexit.register(lambda: stores[0].write({b"key": b"value"}))
class Owner:
    def __del__(self, stores=stores):
        stores.clear()
atexit.register(id, Owner())
c_library.exit(0)
"""
    assert run(tmp_path, program).stderr == ""


@pytest.mark.long
def test_a_node_that_is_written_to_outlasts_a_shortage_of_descriptors(tmp_path):
    """The writes need a flush of the state, a compaction of the log, and the history."""
    program = """
import contextlib, os, resource, raftkv
resource.setrlimit(resource.RLIMIT_NOFILE, (512, 512))
with raftkv.Node("data", client=None, compact_entries=20, timeout=60) as node:
    node.client.set("before", 1)
    held, written = [], 0
    try:
        while written < 1000:
            with contextlib.suppress(OSError):
                while True:
                    held.append(os.open(os.devnull, os.O_RDONLY))
            node.client.within(3).set(f"k{written}", os.urandom(100_000))
            written += 1
    except raftkv.RaftkvError as error:
        print("too many open files" in str(error).lower() or error)
    for descriptor in held:
        os.close(descriptor)
    node.client.set("after", 1)
    print(node.client.exists("before", "after", *(f"k{n}" for n in range(written))) - written)
"""
    assert run(tmp_path, program).stdout == "True\n2\n"


USES_LUA = """
import raftkv
node = raftkv.Node("data", client=None, shared=True, timeout=60).start()
def insert():
    items = raftkv.ReplicatedList(node, "items")
    items.extend([1, 3])
    items.insert(1, 2)
    return str(list(items)[:3])
"""


@pytest.fixture
def uwsgi(tmp_path):
    """The command that serves an application with a node, in two workers."""
    path = shutil.which("uwsgi", path=Path(sys.executable).parent) or pytest.skip("uWSGI is not installed")
    (tmp_path / "web.py").write_text(
        USES_LUA + "def application(request, respond):\n    respond('200 OK', [])\n    return [insert().encode()]\n"
        "import atexit, time\natexit.register(time.sleep, 2)  # the node's periodic work goes on meanwhile\n"
    )
    (tmp_path / "paths.py").write_text(f"import site\nfor path in {sys.path}: site.addsitedir(path)")
    return [path, "--master", "--processes", "2", "--need-app", "--import", "paths", "--module", "web"]


@pytest.mark.long
def test_a_node_does_not_start_before_uwsgi_forks(tmp_path, uwsgi):
    done = run_program([*uwsgi, "--enable-threads", "--socket", "socket"], cwd=tmp_path, check=False)
    assert done.returncode
    assert "--lazy-apps" in done.stderr


@pytest.mark.long
def test_uwsgi_runs_scripts_and_stops_without_errors(tmp_path, uwsgi):
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{listener.getsockname()[1]}"
    command = [*uwsgi, "--http-socket", address, "--enable-threads", "--lazy-apps", "--die-on-term", "--logto", "log"]
    with subprocess.Popen(command, cwd=tmp_path, start_new_session=True) as server:
        try:
            wait_until("uWSGI", lambda: (log := tmp_path / "log").exists() and "spawned uWSGI" in log.read_text())
            for expected in (b"[1, 2, 3]", *[b"[1, 2, 2]"] * 3):
                with urllib.request.urlopen(f"http://{address}", timeout=DEADLINE_SECONDS) as answer:
                    assert answer.read() == expected
            server.terminate()
            assert server.wait(DEADLINE_SECONDS) == 0
        finally:
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
    log = (tmp_path / "log").read_text()
    assert not [word for word in ("event=", "Traceback", "NO MERCY", "Segmentation") if word in log], log


@pytest.mark.exhaustive
def test_an_application_from_pyinstaller_runs_scripts_and_starts_once(tmp_path):
    pytest.importorskip("PyInstaller", reason="PyInstaller is not installed")
    (tmp_path / "app.py").write_text(f"open('starts', 'a').write('started')\n{USES_LUA}\nprint(insert())")
    subprocess.run([sys.executable, "-m", "PyInstaller", "--onefile", "app.py"], cwd=tmp_path, check=True, timeout=300)
    assert run_program([tmp_path / "dist" / "app"], cwd=tmp_path).stdout == "[1, 2, 3]\n"
    assert (tmp_path / "starts").read_text() == "started"
