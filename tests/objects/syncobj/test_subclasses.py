"""What subclasses of `SyncObj` and `TCPTransport` override, and what programs add to their objects."""

import logging
import subprocess
import sys
import threading
from collections import Counter as Tally

import pysyncobj.transport
import pytest

import raftkv
from raftkv.objects.syncobj import SyncObj, SyncObjConsumer, SyncObjException, TcpUtility, engine, replicated
from raftkv.objects.syncobj.member import ClusterStatus, MemberStatus
from raftkv.objects.syncobj.transport import TCPTransport
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, Counter, addresses


@pytest.mark.long
@pytest.mark.parametrize("automatic", [True, False])
def test_overrides_run_in_ticks_and_at_the_end(make, automatic):
    """Each step of the shutdown runs once, and a synchronous call from a tick raises instead of hanging."""
    calls = Tally()

    class Part(SyncObjConsumer):
        def _destroy(self):
            calls["consumer"] += 1

    class Observer(Counter):
        def _onTick(self, wait_s=0.0):  # noqa: N802
            super()._onTick(wait_s)
            with pytest.raises(SyncObjException, match="deadlock"):
                self.add(sync=True)
            calls["tick"] += 1
            if automatic and calls["tick"] == 1:
                raise ValueError("the ticks continue")

        def _SyncObj__onBecomeLeader(self):  # noqa: N802
            super()._SyncObj__onBecomeLeader()
            calls["leader"] += 1

        def destroy(self):
            calls["destroy"] += 1
            super().destroy()

        def _doDestroy(self):  # noqa: N802
            calls["_doDestroy"] += 1
            super()._doDestroy()

    observer = make(Observer, consumers=[Part()], autoTick=automatic)
    wait_until(
        "it leads", lambda: (automatic or not observer.doTick(0.01)) and calls["leader"] and calls["tick"] > 1, SECONDS
    )
    observer.destroy_synchronous()
    observer.destroy_synchronous()
    del calls["tick"]
    assert calls == {"leader": 1, "destroy": 1, "_doDestroy": 1, "consumer": 1}


def test_an_override_of_destroy_may_wait(make):
    """`destroy_synchronous` calls `destroy`, but not from inside it."""
    calls = []

    class Waits(Counter):
        def destroy(self):
            calls.append("destroy")
            self.destroy_synchronous()
            calls.append(self.tick_thread_alive())

    make(Waits).destroy()
    assert calls == ["destroy", False]


@pytest.mark.long
@pytest.mark.parametrize("method", ["destroy", "destroy_synchronous"])
def test_the_destroy_of_a_mixin_runs_once(make, method):
    """The mixin is not a subclass of `SyncObj`."""
    calls = []

    class Waits:
        def destroy(self):
            calls.append("destroy")
            self.destroy_synchronous()

    class Mixed(Waits, Counter):
        pass

    getattr(make(Mixed), method)()
    assert calls == ["destroy"]


@pytest.mark.long
def test_a_destroy_that_is_assigned_to_a_class_runs_once(make):
    """As by a class decorator, here of a base class."""
    calls = []

    class Base(Counter):
        pass

    class Derived(Base):
        pass

    def destroy(self):
        calls.append(Base.destroy)
        self.destroy_synchronous()

    Base.destroy = destroy
    make(Derived).destroy()
    make(Base).destroy()
    assert calls == [Base.destroy] * 2


@pytest.mark.long
@pytest.mark.parametrize("to_class", [False, True])
def test_a_destroy_that_is_assigned_later_runs_once(make, to_class):
    """The object exists already, so no wrapper could have been installed."""

    class Patched(Counter):
        pass

    calls, counter = [], make(Patched)

    def destroy(self=counter):
        calls.append("destroy")
        self.destroy_synchronous()

    (Patched if to_class else counter).destroy = destroy
    counter.destroy()
    assert calls == ["destroy"]


@pytest.mark.long
def test_a_transport_adds_commands_that_run_in_ticks(make):
    """The transport's class is PySyncObj's own, whichever way the program imports it."""
    assert TCPTransport is pysyncobj.transport.TCPTransport

    class Echo(TCPTransport):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.setOnUtilityMessageCallback(
                "echo", lambda words, reply: reply([threading.current_thread().name, *words], None)
            )
            self.setOnUtilityMessageCallback("fail", lambda words, reply: 1 / 0)

    node = make(lambda *arguments, **more: Counter(*arguments, **more, transportClass=Echo))

    def ask(*words):
        return TcpUtility(timeout=SECONDS).executeCommand(node.selfNode, list(words))

    thread, *words = ask("echo", "a", "a", None, 1.5)
    assert (thread.endswith("-tick"), words) == (True, ["a", "a", None, 1.5])
    assert ask("fail") == "division by zero"
    assert ask("status")["self"] == node.selfNode


def test_overrides_that_would_never_run_are_refused():
    """The message names the class and the method, also if a mixin has it."""

    class Filter:
        def _SyncObj__onMessageReceived(self, node, message):  # noqa: N802
            if message:
                super()._SyncObj__onMessageReceived(node, message)

    class Filtered(Filter, SyncObj):
        pass

    class Encrypted(TCPTransport):
        def send(self, node, message):
            return super().send(node, self.encrypt(message))

    [place] = addresses(1)
    with pytest.raises(raftkv.InvalidSettings, match="Filtered overrides _SyncObj__onMessageReceived"):
        Filtered(place, [])
    with pytest.raises(raftkv.InvalidSettings, match="Encrypted overrides send"):
        SyncObj(place, [], transportClass=Encrypted)
    with pytest.raises(raftkv.InvalidSettings, match="transportClass"):
        SyncObj(place, [], transportClass=pysyncobj.transport.Transport)


@pytest.mark.long
def test_harmless_overrides_still_run(make, caplog):
    """Release 0.1.0 accepted them. PySyncObj itself would call only the first."""

    class Harmless(Counter):
        def _SyncObj__onMessageReceived(self, node, message):  # noqa: N802
            logging.getLogger(__name__).debug("received %s", message)
            return super()._SyncObj__onMessageReceived(node, message)

        def _SyncObj__utilityCallback(self):  # noqa: N802
            raise NotImplementedError

        def _autoTickThread(self):  # noqa: N802
            raise NotImplementedError

    assert make(Harmless).add(sync=True) == 1
    assert "override_not_called method=Harmless._SyncObj__onMessageReceived" in caplog.text


class Flexible(Counter):
    """Its replicated methods change attributes that the constructor did not create."""

    @replicated
    def run(self, method, *arguments):
        """Call a method of the attribute dictionary."""
        getattr(vars(self), method)(*arguments)


@pytest.mark.long
def test_a_snapshot_changes_only_what_replicated_methods_may_have_changed(make):
    """The reader has missed the writer's last calls. Both have attributes of their own."""
    writer, reader = make(Flexible), make(Flexible)
    for one in (writer, reader):
        one.stopping, one.assigned, one.items = one is writer, 0, []
        one.run("update", {"temporary": 1}, sync=True)
    reader.guard, reader.note = threading.Lock(), ["mine"]
    writer.items.append(1)
    writer.run("update", {"assigned": 1}, sync=True)
    writer.run("pop", "temporary", sync=True)
    writer.run("pop", "count", sync=True)
    with reader._SyncObj__engine.follower.lock:
        reader._SyncObj__engine.state.restore(writer._SyncObj__engine.state.snapshot())
    assert (reader.stopping, reader.note, reader.guard.locked()) == (False, ["mine"], False)
    assert (reader.assigned, reader.items) == (1, [1])
    assert not {"temporary", "count"} & vars(reader).keys()


@pytest.mark.long
def test_the_applied_position_lags_until_the_local_journal_is_replayed(make, tmp_path):
    """Patroni takes equal positions to mean that it may read. A tick applies at most 100 entries."""
    options = {"own": addresses(1)[0], "journalFile": str(tmp_path / "journal")}
    counter = make(**options)
    for _ in range(110):
        counter.add(sync=True)
    counter.destroy_synchronous()
    counter = make(**options, autoTick=False)
    wait_until(
        "they are equal", lambda: counter.raftLastApplied == counter.raftCommitIndex or counter.doTick(), SECONDS
    )
    assert counter.count == 110


@pytest.mark.long
def test_the_commit_index_does_not_decrease_when_the_node_catches_up(make, monkeypatch):
    """Log entries that hold no call have no position."""
    counter = make()
    counter.add(sync=True)
    member, seen = counter._SyncObj__engine.member, []
    for applied in (5, 7):
        view = ClusterStatus(nodes=(MemberStatus(member.name, "leader", committed=7, applied=applied),))
        monkeypatch.setattr(member, "cluster", lambda now=False, view=view: view)
        seen.append(counter.raftCommitIndex)
    assert seen == sorted(seen)


@pytest.mark.long
def test_a_cluster_without_files_reports_its_lost_majority_and_the_way_back(make, three, caplog, monkeypatch):
    """The survivor and the restarted nodes all say so, and the advice works.

    A surviving leader may send its log to only one of them before it steps down, and the other must not count that one.
    """
    monkeypatch.setattr(engine, "_LOSS_SECONDS", 0.1)
    assert [one.add(sync=True) for one in three] == [1, 2, 3]
    three.sort(key=lambda one: not one._isLeader())
    places = [str(one.selfNode) for one in three]
    closing = [threading.Thread(target=one.destroy_synchronous) for one in three[1:]]
    for thread in closing:
        thread.start()
    for thread in closing:
        thread.join()
    nodes = [three[0], *(make(own=place, others=places) for place in places[1:])]
    wait_until("all have logged it", lambda: caplog.text.count("It cannot recover by itself") >= 3, SECONDS)
    for node in nodes:
        with pytest.raises(SyncObjException, match=f"lost its majority.*read at {places[0]}.*stop all") as raised:
            node.add(sync=True, timeout=0.01)
        assert raised.value.errorCode == "Timeout"
    for node in nodes:
        node.destroy_synchronous()
    nodes = [make(own=place, others=places) for place in places]
    assert nodes[0].add(sync=True, timeout=SECONDS) == 1


@pytest.mark.long
def test_a_directory_in_use_is_retried_as_the_configuration_says(make, tmp_path):
    """The node's own wait and its advice to share the directory do not apply."""
    options = {"own": addresses(1)[0], "journalFile": str(tmp_path / "journal")}
    assert make(**options)._SyncObj__engine.member.node._LOCK_WAIT_SECONDS == 0
    with pytest.raises(SyncObjException, match="BindError") as raised:
        make(**options, maxBindRetries=2, autoTick=False)
    assert isinstance(raised.value.__cause__, raftkv.errors.DirectoryInUse)
    assert "shared=" not in str(raised.value.__cause__)


@pytest.mark.exhaustive
def test_an_exit_handler_may_call_and_destroy_an_object():
    """The handler was registered first, so it runs last."""
    program = f"""
import atexit
atexit.register(lambda: (print(counter.inc(sync=True, timeout=20)), node.destroy()))
from raftkv.objects.syncobj import ReplCounter, SyncObj
counter = ReplCounter()
node = SyncObj({addresses(1)[0]!r}, [], consumers=[counter])
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=SECONDS, check=True)
    assert (done.stdout, "Traceback" in done.stderr) == ("1\n", False)
