"""A program with `restore_if_empty` loses no write when it stops, or learns that it has."""

import shutil
import signal
import sys

import pytest

from raftkv.errors import BackupError
from raftkv.net.loopback import HOST, Ports
from raftkv.server.backup import uploader
from tests.backup.continuous.nodes import logging_node, wait_for_backup
from tests.e2e.cluster import Cluster
from tests.objects.conftest import node_at
from tests.waiting import run_program

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

PROGRAM = """
import asyncio, os, signal, sys, threading, time, raftkv
from raftkv.server.backup import uploader
node = raftkv.Node(
    sys.argv[1], client=None, peer=sys.argv[2], backup_to=sys.argv[3], restore_if_empty=True, **{settings}
)

def write_and_terminate():
    node.client.wait_for_backup()
    node.client.incr("runs")
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(60)
"""
SELDOM = {"backup_log_ms": 3_600_000}
IN_THREAD = "thread = threading.Thread(target=node.start)\nthread.start()\nthread.join()\n"
AS_UVICORN = """
async def main():
    async with node:
        signal.signal(signal.SIGTERM, signal.signal(signal.SIGTERM, print))
        write_and_terminate()
asyncio.run(main())
"""
UNDER_A_HANDLER = """
signal.signal(signal.SIGTERM, lambda *_: None)
{start}
signal.signal(signal.SIGTERM, signal.SIG_DFL)
write_and_terminate()
"""
AFTER_AN_EVENT_LOOP = """
from raftkv.support.native import signal_action
async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print)
{start}
asyncio.run(main())
while not signal_action(signal.SIGTERM):
    time.sleep(0.01)
write_and_terminate()
"""
INSIDE_A_LOG_CALL = """
import logging
logging.basicConfig(level=logging.INFO)
node.start().client.wait_for_backup()
node.client.incr("runs")
with logging.root.handlers[0].lock:
    signal.raise_signal(signal.SIGTERM)
time.sleep(60)
"""
BEFORE_THE_END = """
import atexit
node.start().client.wait_for_backup()
node.client.incr("runs")
atexit.register(os._exit, 0)
signal.raise_signal(signal.SIGTERM)
"""
SKIPPING_FAILURES = """
from raftkv.embedded import sigterm
stopped = threading.Event()
kill, sigterm._kill = sigterm._kill, stopped.set
counter = raftkv.ReplicatedCounter(node.start(), "runs")
counter.add()
signal.raise_signal(signal.SIGTERM)
stopped.wait()
threading.Timer(0.2, kill).start()
try:
    counter.add()
finally:
    os._exit(0)
"""


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(uploader, "FINISH_S", 0.3)


def restoring(directory, backups, **settings):
    return node_at(directory, backup_to=backups, restore_if_empty=True, **settings)


def restored_runs(backups):
    with restoring(None, backups) as node:
        return node.client.get("runs")


def run(backups, ending, settings=SELDOM):
    program, peer = PROGRAM.format(settings=settings) + ending, f"{HOST}:{Ports.free(1).peer[0]}"
    return run_program([sys.executable, "-c", program, backups.parent / "data", peer, backups], check=False)


def write_while_away(node, backups):
    backups.rename(backups.with_name("away"))
    node.client.incr("runs")


@pytest.mark.parametrize("settings", [{}, {"history_ms": 0}], ids=str)
def test_a_clean_stop_needs_no_further_setting(tmp_path, backups, settings):
    for number in 1, 2, 3:
        with restoring(tmp_path / str(number), backups, **settings) as node:
            assert node.client.incr("runs") == number


def test_a_program_without_history_is_backed_up_at_its_exit(backups):
    assert run(backups, "node.start().client.incr('runs')", {"history_ms": 0}).returncode == 0
    assert restored_runs(backups) == b"1"


@pytest.mark.parametrize(
    ("ending", "shared"),
    [
        ("node.start()\nwrite_and_terminate()", False),
        ("node.start()\nwrite_and_terminate()", True),
        (f"{IN_THREAD}write_and_terminate()", False),
        (AS_UVICORN, False),
        (UNDER_A_HANDLER.format(start="node.start()"), False),
        (AFTER_AN_EVENT_LOOP.format(start="node.start()"), False),
        (AFTER_AN_EVENT_LOOP.format(start=IN_THREAD), False),
        (INSIDE_A_LOG_CALL, False),
        (BEFORE_THE_END, False),
        (SKIPPING_FAILURES, False),
    ],
    ids=[
        *("main thread", "shared", "another thread", "asyncio", "after the program's handler", "after an event loop"),
        *("another thread and an event loop", "inside a log call", "before the end", "later calls do not fail at once"),
    ],
)
def test_sigterm_kills_only_after_the_last_upload(backups, ending, shared):
    assert run(backups, ending, SELDOM | {"shared": shared}).returncode == -signal.SIGTERM
    assert restored_runs(backups) == b"1"


@pytest.mark.parametrize("start", ["node.start()\n", IN_THREAD], ids=["main thread", "another thread"])
def test_a_later_handler_of_the_program_outlives_the_node(backups, start):
    ending = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))\nnode.close()\nsignal.raise_signal(signal.SIGTERM)"
    assert run(backups, start + ending).returncode == 7


def test_a_native_handler_of_the_host_stays(backups):
    ending = """
import ctypes
c_library = ctypes.CDLL(None)
c_library.signal(signal.SIGTERM, c_library["_exit"])
node.start()
signal.raise_signal(signal.SIGTERM)
"""
    assert run(backups, ending).returncode == signal.SIGTERM


def test_the_last_close_removes_the_handler(tmp_path, backups):
    (tmp_path / "others").mkdir()
    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        with restoring(None, backups):
            with restoring(None, tmp_path / "others"):
                pass
            assert signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
        assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    finally:
        signal.signal(signal.SIGTERM, previous)


def test_a_closed_node_does_not_succeed_the_programs_handler(backups):
    previous = signal.signal(signal.SIGTERM, lambda *_: None)
    try:
        restoring(None, backups).start().close()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    finally:
        signal.signal(signal.SIGTERM, previous)


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("settings", [{}, {"shared": True}, {"history_ms": 0}], ids=str)
def test_close_raises_if_writes_stay_on_a_disk_that_was_empty(tmp_path, backups, settings):
    node = restoring(tmp_path / "data", backups, **settings).start()
    write_while_away(node, backups)
    with pytest.raises(BackupError, match=str(tmp_path / "data")):
        node.close()
    node.close()


@pytest.mark.usefixtures("impatient")
def test_a_shared_node_remembers_its_empty_start_in_another_process(tmp_path, backups):
    first = restoring(tmp_path / "data", backups, shared=True).start()
    addresses = {"client": str(first._settings.client), "peer": str(first._settings.peer)}
    second = restoring(tmp_path / "data", backups, shared=True, **addresses).start()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(uploader, "FINISH_S", 8)
        first.close()
    second.client.ping()
    write_while_away(second, backups)
    with pytest.raises(BackupError):
        second.close()


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(
    ("leaving", "raised"), [(KeyError(), KeyError), (SystemExit(3), SystemExit), (SystemExit(), BackupError)], ids=repr
)
def test_a_failed_upload_replaces_no_other_failure(tmp_path, backups, leaving, raised):
    def job():
        with restoring(tmp_path / "data", backups) as node:
            write_while_away(node, backups)
            raise leaving

    with pytest.raises(raised):
        job()


def test_a_lasting_disk_closes_quietly_and_uploads_later(tmp_path, backups):
    with restoring(tmp_path / "data", backups) as node:
        node.client.incr("runs")
    with pytest.MonkeyPatch.context() as patch, restoring(tmp_path / "data", backups) as node:
        patch.setattr(uploader, "FINISH_S", 0.3)
        write_while_away(node, backups)
    backups.with_name("away").rename(backups)
    with logging_node(tmp_path / "data", backups, restore_if_empty=True) as node:
        wait_for_backup(node)
    assert restored_runs(backups) == b"2"


def test_a_failed_upload_at_exit_fails_the_program_after_its_files_are_flushed(backups):
    ending = """
node.start()
uploader.FINISH_S = 0.3
os.rename(sys.argv[3], sys.argv[3] + ".away")
unclosed = open(sys.argv[3] + ".txt", "w")
unclosed.write(str(node.client.incr("runs")))
"""
    done = run(backups, ending)
    assert (done.returncode, "BackupError" in done.stderr) == (1, True)
    assert backups.with_suffix(".txt").read_text() == "1"


def test_a_forked_child_of_multiprocessing_serves_its_threads_and_fails_with_its_last_upload(backups):
    ending = """
import multiprocessing
def write_late():
    threading.main_thread().join()
    uploader.FINISH_S = 0.3
    os.rename(sys.argv[3], sys.argv[3] + ".away")
    print(node.client.incr("runs"))
def work():
    node.start()
    threading.Thread(target=write_late).start()
child = multiprocessing.get_context("fork").Process(target=work)
child.start()
child.join()
print(child.exitcode)
"""
    done = run(backups, ending)
    assert (done.stdout.split(), "BackupError" in done.stderr) == (["1", "1"], True)


def test_a_node_process_exits_with_1_after_a_failed_upload(tmp_path, backups):
    with Cluster(tmp_path / "nodes", 1, ("--backup-to", str(backups), "--restore-if-empty")) as cluster:
        cluster.wait_for_log("n1", "backup_created")
        shutil.rmtree(backups)
        with cluster.connect("n1") as client:
            client.call("SET", "key", "value")
        cluster.process("n1").signal(signal.SIGTERM)
        assert cluster.wait_for_exit("n1") == 1
