"""One node for several processes: who runs it, who takes over, and what callers see meanwhile."""

import asyncio
import os
import signal
import subprocess
import sys
import threading

import pytest

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, aio
from tests.embedded.shared_node import hosts
from tests.objects.conftest import DEADLINE_SECONDS, eventually


@pytest.mark.long
def test_another_process_takes_over_and_every_write_applies_once(sharer):
    """Callers see no error while the hosts leave one after the other, and each reads its own writes."""
    first, second, third = (sharer().start() for _ in range(3))
    assert [hosts(node) for node in (first, second, third)] == [True, False, False]
    assert (third.leader, third.is_leader) == ("n1", True)
    counter, stop, totals = ReplicatedCounter(third, "sum"), threading.Event(), []

    def count():
        while not stop.is_set():
            totals.append(counter.add())
            assert counter.get() == totals[-1]

    thread = threading.Thread(target=count)
    thread.start()
    try:
        for host in (first, second):
            seen = len(totals)
            eventually(lambda seen=seen: len(totals) > seen + 5)
            host.close()
        eventually(lambda: hosts(third) and third._run._reader.hosted)
    finally:
        stop.set()
        thread.join()
    assert totals == list(range(1, len(totals) + 1))
    assert counter.get() == len(totals)


def test_an_attached_process_has_the_whole_api(sharer):
    """Asyncio objects, locks and machines work through the socket, also if its path is too long for an address."""
    directory = "long" * 30
    with sharer(directory) as host, sharer(directory) as attached:
        asyncio.run(aio.ReplicatedDict(attached, "settings").set("colour", "blue"))
        assert ReplicatedDict(host, "settings") == {"colour": "blue"}
        with raftkv.Lock(attached, "job"):
            assert not raftkv.Lock(host, "job").acquire(timeout=0)
        assert attached.state.notifier_for(b"journal") is None, "a machine must wait at the node instead"


@pytest.mark.long
def test_mistakes_are_reported_at_the_start(sharer, make_node):
    """Another name, an ephemeral node, and a directory that a plain node has are all refused."""
    with sharer(), pytest.raises(raftkv.InvalidSettings, match="belongs to node n1"):
        sharer(name="other").start()
    with pytest.raises(raftkv.InvalidSettings, match="needs a data_dir"):
        raftkv.Node(None, shared=True)
    with make_node("plain"), pytest.raises(raftkv.DirectoryInUse, match="shared=True in all of them"):
        sharer("plain", timeout=0.5).start()


def test_a_directory_in_use_is_named_although_the_timeout_has_passed(sharer, make_node, monkeypatch):
    """On a busy machine, the wait for the directory ends after the timeout."""
    monkeypatch.setattr(raftkv.Node, "_lock_wait_s", 0.1)
    with make_node("plain"), pytest.raises(raftkv.DirectoryInUse):
        sharer("plain", timeout=0.01).start()


@pytest.mark.long
def test_a_plain_node_waits_for_a_directory_that_is_being_released(make_node):
    """That is what a web server's graceful reload needs."""
    first = make_node().start()
    ReplicatedCounter(first, "starts").add()
    second = make_node(peer=str(first._settings.peer))
    closer = threading.Timer(0.2, first.close)
    closer.start()
    with second:
        assert ReplicatedCounter(second, "starts").add() == 2
    closer.join()


FORKS = """
import os, sys, warnings
import raftkv
warnings.simplefilter("ignore")
node = raftkv.Node(sys.argv[1], client=None, peer=sys.argv[2], shared=True).start()
counter = raftkv.ReplicatedCounter(node, "sum")
counter.add()
for _ in range(2):
    if os.fork() == 0:
        counter.add()
        os.write(1, b"attached\\n")
        os.read(0, 1)
        for _ in range(20):
            assert counter.add() <= counter.get()
        sys.exit()
os.wait()
"""


@pytest.mark.long
def test_forked_children_take_over_from_a_killed_parent(tmp_path, sharer):
    """The children inherit RocksDB without its threads, and must still run the node and shut it down."""
    peer = str(sharer()._settings.peer)
    command = [sys.executable, "-c", FORKS, str(tmp_path / "data"), peer]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True) as parent:
        try:
            assert [parent.stdout.readline() for _ in range(2)] == [b"attached\n"] * 2
            parent.kill()
            assert parent.communicate(b"xx", timeout=DEADLINE_SECONDS)[1] == b""
        except BaseException:
            os.killpg(parent.pid, signal.SIGKILL)
            raise
    with sharer() as node:
        assert ReplicatedCounter(node, "sum").get() == 43
