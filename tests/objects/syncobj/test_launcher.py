"""`python -m raftkv.objects.syncobj` runs unedited programs."""

import signal
import subprocess
import sys

import pytest

from tests.objects.syncobj.conftest import SECONDS, addresses

pytestmark = pytest.mark.long

LAUNCHER = [sys.executable, "-m", "raftkv.objects.syncobj"]
PROGRAM = """
import atexit, signal, sys, time
from pysyncobj import SyncObj, replicated_sync
from pysyncobj.batteries import ReplList
from pysyncobj.config import SyncObjConf
from settings import ADDRESS

class Note:
    pass

class Notes(SyncObj):
    @replicated_sync
    def name(self, note):
        return type(note).__name__

assert __builtins__.len and (__spec__ or sys.argv[0] == "app/notes.py")
items = ReplList()
notes = Notes(ADDRESS, [], SyncObjConf(), consumers=[items])
items.append("last")
atexit.register(lambda: print(notes.name(Note())))
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
print(__name__, notes.getStatus()["revision"], items.pop(sync=True), *sys.argv[1:], flush=True)
time.sleep(30)
"""
PARENT = """
import multiprocessing
from pysyncobj import SyncObj

def report():
    print(SyncObj.__module__)

if __name__ == "__main__":
    multiprocessing.get_context("forkserver").Process(target=report).start()
"""


def launch(*arguments):
    return subprocess.run([*LAUNCHER, *arguments], capture_output=True, text=True, timeout=SECONDS, check=False)


@pytest.mark.parametrize(("folder", "program"), [(".", ["app/notes.py"]), ("app", ["-m", "notes"])])
def test_a_program_gets_raftkv_its_arguments_and_signals_and_sets_the_exit_code(tmp_path, folder, program):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/notes.py").write_text(PROGRAM)
    (tmp_path / "app/settings.py").write_text(f"ADDRESS = {addresses(1)[0]!r}")
    command = [*LAUNCHER, *program, "--", "-m", "--help"]
    with subprocess.Popen(command, cwd=tmp_path / folder, stdout=subprocess.PIPE, text=True) as process:
        first = process.stdout.readline()
        process.send_signal(signal.SIGTERM)
        assert first + process.stdout.read() == "__main__ raftkv last -- -m --help\nNote\n"
    assert process.returncode == 7


def test_a_child_of_the_fork_server_gets_raftkv_too(tmp_path):
    """That is multiprocessing's default on Linux from Python 3.14."""
    (tmp_path / "parent.py").write_text(PARENT)
    assert launch(tmp_path / "parent.py").stdout.startswith("raftkv.")


def test_an_installed_command_is_found_without_the_path(monkeypatch):
    monkeypatch.setenv("PATH", "")
    assert launch("patroni_raft_controller", "--version").stdout.startswith("patroni_raft_controller ")


@pytest.mark.sample(2)
@pytest.mark.parametrize("arguments", [[], ["no-such"], ["-m", "no_such"], ["-m", "no.such"], [sys.executable]])
def test_anything_but_a_python_program_is_a_usage_error(arguments):
    assert launch(*arguments).returncode == 2
