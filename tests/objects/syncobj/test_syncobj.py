"""The behaviour of `SyncObj`, alone and in a cluster."""

import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

import pysyncobj
import pytest
from pysyncobj.transport import TransportNotReadyError

import raftkv
from raftkv.objects import syncobj
from raftkv.objects.machine import journal_follower as host_module
from raftkv.objects.syncobj import (
    FAIL_REASON,
    AsyncResult,
    ReplDict,
    SyncObj,
    SyncObjConf,
    SyncObjConsumer,
    SyncObjException,
    batteries,
    replicated,
    replicated_sync,
)
from raftkv.objects.syncobj.signed_pickle import pickled
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, Counter, MakeObject, addresses


def test_every_method_of_pysyncobj_has_another_here() -> None:
    """None of the class that this derives from is left: its methods would look for what only its constructor makes."""
    theirs = {name for name in vars(pysyncobj.SyncObj) if not name.startswith("__")}
    not_called = {"_autoTickThread"}  # PySyncObj does not call an override of it either
    assert {name for name in theirs if not name.startswith("_SyncObj__")} - not_called <= set(vars(SyncObj))


def test_every_name_of_pysyncobj_is_here_too() -> None:
    """A program that changes the import finds all that it has imported, also by the names that its properties had before they were any."""
    theirs = {
        name
        for name, value in vars(pysyncobj).items()
        if not name.startswith("__") and not isinstance(value, ModuleType)
    }
    assert theirs <= set(syncobj.__all__)
    assert {name for name in vars(pysyncobj.batteries) if name.startswith("Repl")} <= set(batteries.__all__)
    properties = {name for name, value in vars(pysyncobj.SyncObj).items() if isinstance(value, property)}
    assert {f"_SyncObj__{name}" for name in properties - {"encryptor", "hasQuorum"}} <= set(vars(SyncObj))


@pytest.mark.long
def test_calls_return_and_raise_what_the_method_does(make: MakeObject) -> None:
    """A call that waits has the result or the very error; a callback the same, and a reason; a call without either returns at once."""
    counter = make()
    assert counter.add(sync=True) == 1
    assert counter.add(number=2, sync=True, timeout=SECONDS) == 3
    assert counter.divide(2) == 2
    with pytest.raises(ZeroDivisionError):
        counter.divide(0)
    with pytest.raises(SystemExit):
        counter.leave(sync=True)
    told: list[tuple[Any, Any]] = []
    assert counter.add(callback=lambda *outcome: told.append(outcome)) is None
    counter.divide(0, sync=False, callback=lambda *outcome: told.append(outcome))
    result = AsyncResult()
    counter.add(callback=result.onResult)
    assert result.event.wait(SECONDS)
    assert (result.result, result.error) == (6, FAIL_REASON.SUCCESS)
    assert told[0] == (4, FAIL_REASON.SUCCESS)
    assert told[1][0] is None
    assert isinstance(told[1][1], ZeroDivisionError)


@pytest.mark.long
def test_all_become_the_same_and_go_on_after_an_error(three: list[Any]) -> None:
    """Calls from everywhere, one of which raises in the middle of a change: it did the same everywhere."""
    for one in three:
        one.add(callback=None)
        with pytest.raises(ZeroDivisionError):
            one.divide(0)
    total = three[0].add(sync=True)
    assert total == 7
    wait_until("all have it", lambda: all(one.count == total for one in three), SECONDS)


@pytest.mark.long
def test_the_state_outlives_the_process(make: MakeObject, tmp_path: Path) -> None:
    """With a file, what was acknowledged is there again; the file itself, which may be PySyncObj's, stays as it was."""
    file = tmp_path / "journal"
    place = addresses(1)[0]
    for known in (0, 1):
        counter = make(own=place, journalFile=str(file))
        assert counter.add(sync=True) == known + 1
        counter.destroy_synchronous()
        if not known:
            file.write_bytes(b"theirs")
    assert file.read_bytes() == b"theirs"
    assert (tmp_path / "journal.raftkv").is_dir()


@pytest.mark.long
def test_a_journal_may_be_named_later(make: MakeObject, tmp_path: Path) -> None:
    """What was kept for a dump alone is still there when the program names a journal too."""
    place, files = addresses(1)[0], {"fullDumpFile": str(tmp_path / "dump"), "journalFile": str(tmp_path / "journal")}
    for known, names in enumerate([["fullDumpFile"], [*files]]):
        counter = make(own=place, **{name: files[name] for name in names})
        assert counter.add(sync=True) == known + 1
        counter.destroy_synchronous()


@pytest.mark.long
def test_a_leader_that_stops_ticking_transfers_leadership(make: MakeObject) -> None:
    """Programs act only on the leader, so a stalled one would block them all. If none ticks, there is still a leader."""
    places = addresses(3)
    nodes = [make(own=place, others=places, autoTick=False) for place in places]

    def ticked(among: list[Any], condition: Callable[[], Any]) -> Callable[[], Any]:
        def look() -> Any:
            for one in among:
                one.doTick(0.0)
            return condition()

        return look

    def leading() -> list[Any]:
        return [one for one in nodes if one._isLeader()]

    first, *_ = wait_until("one leads", ticked(nodes, leading), SECONDS)
    others = [one for one in nodes if one is not first]
    wait_until("another leads", ticked(others, lambda: leading() != [] and first not in leading()), SECONDS)
    assert not first._isLeader()


def _sees(node: Any, others: list[str]) -> bool:
    return {str(other) for other in node.otherNodes} == {*others}


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.exhaustive
def test_files_may_move_to_other_addresses(make: MakeObject, tmp_path: Path, count: int) -> None:
    """All nodes move at once, and back. The program's addresses override those in the log."""
    free = addresses(2 * count)
    for known, places in enumerate((free[:count], free[count:], free[:count])):
        nodes = [
            make(own=place, others=places, journalFile=str(tmp_path / f"n{number}"))
            for number, place in enumerate(places)
        ]
        assert nodes[-1].add(sync=True) == known + 1
        wait_until("all are where they say", partial(_sees, nodes[0], places[1:]), SECONDS)
        if known == 1:
            with pytest.raises(raftkv.InvalidRequest, match="needs an address that has not been used before"):
                nodes[0]._SyncObj__engine.member.change("add", free[0])
        for one in nodes:
            one.destroy()


def test_files_of_no_cluster_do_not_move(make: MakeObject, tmp_path: Path) -> None:
    """Before the others have been there, each would take the first names of its fellows for others' than they do."""
    place, elsewhere, other = addresses(3)
    make(own=place, others=[other], journalFile=str(tmp_path / "one")).destroy_synchronous()
    with pytest.raises(raftkv.InvalidSettings, match="belongs to node"):
        make(own=elsewhere, others=[other], journalFile=str(tmp_path / "one"))


@pytest.mark.long
def test_a_snapshot_holds_object_and_consumers(
    make: MakeObject, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the journal was cut, a new process has everything from the checkpoint, the version of the code too, and members that the older
    code did not have."""
    monkeypatch.setattr(host_module, "_MIN_SNAPSHOT_THRESHOLD_BYTES", 2000)

    class Versions(Counter):
        @replicated(ver=1)
        def twice(self) -> int:
            self.count *= 2
            return self.count

    class Later(Versions):
        def __init__(self, *arguments: Any, **more: Any) -> None:
            super().__init__(*arguments, **more)
            self.new = "new"

    place, file = addresses(1)[0], str(tmp_path / "dump")
    names = ReplDict()
    versions = make(Versions, own=place, consumers=[names], fullDumpFile=file)
    versions.setCodeVersion(1)
    for number in range(100):
        names.set(number, b"x" * 100, sync=True)
    assert versions.add(sync=True) == 1
    versions.forceLogCompaction()
    wait_until("the journal was cut", lambda: versions.getStatus()["log_len"] == 1, SECONDS)
    versions.destroy_synchronous()
    names = ReplDict()
    later = make(Later, own=place, consumers=[names], fullDumpFile=file)
    wait_until("it has caught up", later.isReady, SECONDS)
    assert later.twice(sync=True) == 2
    assert (len(names), later.new, later.getCodeVersion()) == (100, "new", 1)


@pytest.mark.long
def test_a_method_may_request_a_snapshot(make: MakeObject, tmp_path: Path) -> None:
    """It is made between two calls: one in the middle of a call would have that call count again when the object comes back."""

    class Saving(Counter):
        @replicated
        def add(self, number: int = 1) -> int:
            self.count += number
            self.forceLogCompaction()
            return self.count

    place, file = addresses(1)[0], str(tmp_path / "journal")
    saving = make(Saving, own=place, journalFile=file)
    assert [saving.add(sync=True) for _ in range(3)] == [1, 2, 3]
    wait_until("the journal was cut", lambda: saving.getStatus()["log_len"] == 1, SECONDS)
    saving.destroy_synchronous()
    again = make(Saving, own=place, journalFile=file)
    wait_until("it has caught up", again.isReady, SECONDS)
    assert again.add(sync=True) == 4


def test_a_class_may_leave_the_cluster_out() -> None:
    """As tests of a program do, which try its methods alone."""

    class Alone(Counter):
        def __init__(self) -> None:
            self.count = 5

    assert Alone().count == 5


@pytest.mark.long
def test_the_end_waits_for_a_callback(make: MakeObject) -> None:
    """A program may give up what its callbacks use when its object has ended."""
    counter = make()
    runs, ended = threading.Event(), threading.Event()

    def slow(result: object, error: object) -> None:
        runs.set()
        counter._SyncObj__engine._closing.wait(SECONDS)
        sum(range(1_000_000))  # and it goes on for a while
        ended.set()

    counter.add(callback=slow)
    assert runs.wait(SECONDS)
    counter.destroy_synchronous()
    assert ended.is_set()
    assert not counter.tick_thread_alive()


@pytest.mark.long
def test_an_object_whose_node_stopped_is_not_the_leader(make: MakeObject) -> None:
    """Programs act only on the leader, so a failed disk must not leave two."""
    counter = make()
    wait_until("it leads", counter._isLeader, SECONDS)
    counter._SyncObj__engine.member.node.close()
    wait_until("it leads no more", lambda: not counter._isLeader(), SECONDS)


@pytest.mark.long
def test_a_snapshot_is_restored_in_one_step(make: MakeObject) -> None:
    """Threads that read while one is loaded see what was there, or what is there then, and never what the object began with."""
    seen: list[int] = []

    class Looking(SyncObjConsumer):  # type: ignore[misc]  # pysyncobj has no types
        def _deserialize(self, data: Any) -> None:
            seen.append(counter.count)

    counter = make(Counter, consumers=[Looking()])
    counter.add(sync=True)
    state = counter._SyncObj__engine.state
    with counter._SyncObj__engine.follower.lock:
        state.restore(state.snapshot())
    assert seen
    assert set(seen) == {1}


@pytest.mark.long
def test_attribute_that_cannot_be_pickled_is_named(make: MakeObject) -> None:
    """A member that could never be copied to another process is refused when the object is made, by its name; before the constructor of
    `SyncObj` it belongs to the process. The address is free again."""

    class Locked(Counter):
        def __init__(self, *arguments: Any, **more: Any) -> None:
            self.own = threading.Lock()
            super().__init__(*arguments, **more)

    class Locking(Locked):
        def __init__(self, *arguments: Any, **more: Any) -> None:
            super().__init__(*arguments, **more)
            self.guard = threading.Lock()

    place = addresses(1)[0]
    with pytest.raises(SyncObjException, match="guard"):
        make(Locking, own=place)
    locked = make(Locked, own=place)
    assert locked.add(sync=True) == 1
    with pytest.raises(Exception, match="pickle"):
        locked.add(threading.Lock())
    assert locked.add(sync=True) == 2


@pytest.mark.long
def test_a_timeout_says_whether_it_may_have_happened(make: MakeObject) -> None:
    """Without a majority a call ends when its time is over, and what was not sent by then never happens."""
    places = addresses(3)
    counter = make(own=places[0], others=places)
    with pytest.raises(SyncObjException, match="Timeout") as raised:
        counter.add(100, sync=True, timeout=0.1)
    assert isinstance(raised.value.__cause__, raftkv.Unavailable)
    counter.conf.commandsWaitLeader = False
    with pytest.raises(SyncObjException) as raised:
        counter.add(sync=True)
    assert raised.value.errorCode == FAIL_REASON.MISSING_LEADER
    counter.conf.commandsWaitLeader = True
    for place in places[1:]:
        make(own=place, others=places)
    assert counter.add(sync=True) == 1


@pytest.mark.long
def test_the_queue_is_as_long_as_the_program_says(make: MakeObject) -> None:
    """What finds no room is refused; 0 is no bound."""
    places = addresses(2)  # and nobody at the other, so nothing is sent
    for size, refused in ((2, 1), (0, 0)):
        counter = make(own=places[0], others=places, commandsQueueSize=size)
        results = [AsyncResult() for _ in range(3)]
        for result in results:
            counter.add(callback=result.onResult)
        counter.destroy_synchronous()
        assert all(result.event.is_set() for result in results)
        assert [result.error for result in results].count(FAIL_REASON.QUEUE_FULL) == refused


@pytest.mark.long
def test_without_ticks_of_its_own_nothing_happens_between_them(make: MakeObject) -> None:
    """With autoTick=False method and callback run inside of doTick, in whatever thread calls it, and `isReady` becomes true there."""
    threads: set[str] = set()

    class Noting(Counter):
        @replicated
        def note(self) -> None:
            threads.add(threading.current_thread().name)

    ready: list[bool] = []
    noting = make(Noting, autoTick=False, onReady=lambda: ready.append(True))
    over = threading.Event()

    def told(result: None, reason: int) -> None:
        noting.doTick()
        threads.add(threading.current_thread().name)
        over.set()

    noting.note(callback=told)
    client = noting._SyncObj__engine.member.node.client
    wait_until("the call is in the log", lambda: client.xlen("syncobj") == 1, SECONDS)
    assert not threads
    assert not noting.isReady()

    def tick() -> None:
        while not over.is_set() or not noting.isReady():
            noting.doTick(0.01)

    thread = threading.Thread(target=tick, name="mine")
    thread.start()
    thread.join()
    assert threads == {"mine"}
    assert ready == [True]
    for wait in (0.0001, -1.0, 1e9):  # what is left of some time, or less than nothing, or for ever
        noting.note()
        noting.doTick(wait)
    wait_until("the calls are applied", lambda: noting.doTick() or "MainThread" in threads, SECONDS)


@pytest.mark.long
def test_ticking_a_destroyed_object_does_not_spin(make: MakeObject) -> None:
    """A program may tick in a loop that knows nothing of the end: each tick takes its time then, as with PySyncObj, or a moment if that is
    long. One that waits when the end comes returns."""
    counter = make(autoTick=False)
    over = threading.Event()

    def tick() -> None:
        while not over.is_set():
            counter.doTick(1e9)

    thread = threading.Thread(target=tick, daemon=True)
    thread.start()
    wait_until("it waits in a tick", lambda: counter._SyncObj__engine._ticking is not None, SECONDS)
    over.set()
    counter.destroy()
    thread.join(SECONDS)
    assert not thread.is_alive()
    for wait_s, least_s in ((0.02, 0.02), (1e9, 0.02), (0.0, 0.0), (-1.0, 0.0)):
        began_s = time.monotonic()
        counter.doTick(wait_s)
        assert least_s <= time.monotonic() - began_s < SECONDS


@pytest.mark.long
def test_a_synchronous_call_in_a_callback_raises(make: MakeObject) -> None:
    """Only the thread that ticks could apply the call, and it is in the callback. The object goes on."""
    counter = make()
    told: list[object] = []

    def wait(result: int, reason: int) -> None:
        try:
            counter.add(100, sync=True)
        except SyncObjException as error:
            told.append(error)

    counter.add(callback=wait)
    assert counter.add(sync=True) in (2, 102)
    assert "callback" in str(told)


@pytest.mark.long
def test_a_callback_may_try_again_at_once(make: MakeObject) -> None:
    """What is refused without a leader is tried again in each tick, until there is one. When the object ends, that ends too."""
    places, refused = addresses(3), []
    counter = make(own=places[0], others=places, commandsWaitLeader=False)

    def again(result: object, reason: object) -> None:
        if reason != FAIL_REASON.SUCCESS:
            refused.append(reason)
            counter.add(callback=again)

    counter.add(callback=again)
    wait_until("it was refused again and again", lambda: len(refused) > 10, SECONDS)
    for place in places[1:]:
        make(own=place, others=places)
    wait_until("it has happened", lambda: counter.count == 1, SECONDS)
    assert set(refused) == {FAIL_REASON.MISSING_LEADER}
    counter.destroy_synchronous()
    counter.add(callback=again)


@pytest.mark.long
def test_a_call_that_may_not_wait_for_a_leader_fails(make: MakeObject, monkeypatch: pytest.MonkeyPatch) -> None:
    """This includes calls made just before the loss of the leader is noticed."""
    monkeypatch.setattr(host_module, "_SEND_SECONDS", 0.5)
    places = addresses(2)
    one, other = [make(own=place, others=places, commandsWaitLeader=False) for place in places]
    wait_until("there is a leader", lambda: one.isReady() and other.isReady(), SECONDS)
    seen, reasons = one._SyncObj__engine.member.cluster(now=True), []
    other.destroy_synchronous()
    monkeypatch.setattr(one._SyncObj__engine.member, "cluster", lambda now=False: seen)
    one.add(callback=lambda result, reason: reasons.append(reason))
    wait_until("it is told", lambda: reasons != [], SECONDS)
    assert reasons in ([FAIL_REASON.MISSING_LEADER], [FAIL_REASON.UNKNOWN_OUTCOME])


@pytest.mark.long
def test_a_callback_cannot_end_the_ticks(make: MakeObject) -> None:
    """`sys.exit` ends a thread in silence, and the object would never answer again. A thread of the program's own ends."""
    counter = make()
    counter.add(callback=lambda *outcome: sys.exit())
    assert counter.add(sync=True, timeout=SECONDS) == 2
    assert counter.tick_thread_alive()
    counter = make(autoTick=False)
    counter.addOnTickCallback(sys.exit)
    with pytest.raises(SystemExit):
        counter.doTick()


@pytest.mark.long
def test_a_method_that_calls_another_does_so_once(three: list[Any]) -> None:
    """A replicated method inside of another is a part of it, and not one call more from every process."""
    assert three[0].add_twice(sync=True) == 2
    assert [one.add(sync=True) for one in three] == [3, 4, 5]


@pytest.mark.parametrize(
    ("own", "others", "arguments", "named"),
    [
        ("10.0.0.1:4321", [], {}, "password"),
        ("127.0.0.1:4321", ["db.example:4321"], {}, "password"),
        ("127.0.0.1:4321", [], {"conf": SyncObjConf(clientAddress="10.0.0.1:7001")}, "password"),
        ("127.0.0.1:4321", [], {"conf": SyncObjConf(bindAddress="0.0.0.0:4321")}, "password"),
        ("127.0.0.1", [], {}, "HOST:PORT"),
        (None, [], {}, "otherNodes"),
        ("::1:4321", ["2001:db8::1:4321"], {}, r"\[2001:db8::1\]:4321 .*password"),
        ("127.0.0.1:4321", [], {"transport": object()}, "transport"),
        ("127.0.0.1:4321", [], {"nodeClass": str}, "nodeClass"),
        (
            "127.0.0.1:4321",
            [],
            {"conf": SyncObjConf(serializer=print, deserializer=print, fullDumpFile="x")},
            "serializer",
        ),
    ],
)
def test_unsupported_argument_is_refused(
    own: str | None, others: list[str], arguments: dict[str, Any], named: str
) -> None:
    """The message names the argument, before anything is opened."""
    with pytest.raises(raftkv.InvalidSettings, match=named):
        SyncObj(own, others, **arguments)


@pytest.mark.long
def test_an_address_in_use_is_tried_again(make: MakeObject) -> None:
    """As long as the configuration says; then `waitBinded` tells, or the constructor where nothing ticks, and else it goes on when the
    address is free."""
    first = make()
    place = str(first.selfNode)
    never = make(own=place, maxBindRetries=1)
    with pytest.raises(SyncObjException, match="BindError"):
        never.waitBinded()
    with pytest.raises(TransportNotReadyError):
        never.waitReady()
    with pytest.raises(SyncObjException, match=str(FAIL_REASON.MISSING_LEADER)):
        never.add(sync=True)
    with pytest.raises(SyncObjException, match="BindError"):
        make(own=place, maxBindRetries=2, autoTick=False)
    later = make(own=place)
    first.destroy_synchronous()
    later.waitBinded()
    assert later.add(sync=True) == 1


@pytest.mark.long
def test_another_may_follow_at_once(make: MakeObject, tmp_path: Path) -> None:
    """`destroy` does not wait, so the next object with the same address and file may come while the one before still ends."""
    place, file = addresses(1)[0], str(tmp_path / "journal")
    for turn in range(4):
        counter = make(own=place, journalFile=file)
        assert counter.add(sync=True) == turn + 1
        counter.destroy()


@pytest.mark.long
def test_destroying_during_startup_leaves_no_node(make: MakeObject, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would keep its address and its directory for as long as the process lives."""
    leader, begins, destroyed, start = make(), threading.Event(), threading.Event(), raftkv.Node.start

    def start_late(node: raftkv.Node, **arguments: Any) -> raftkv.Node:
        begins.set()
        destroyed.wait(SECONDS)
        return start(node, **arguments)

    monkeypatch.setattr(raftkv.Node, "start", start_late)
    follower = make(own=None, others=[str(leader.selfNode)])
    assert begins.wait(SECONDS)
    follower.destroy_synchronous()
    destroyed.set()
    name = follower._SyncObj__engine.member.name
    wait_until(
        "it has started", lambda: f"syncobj-{name}" not in {thread.name for thread in threading.enumerate()}, SECONDS
    )
    assert f"raftkv-{name}" not in {thread.name for thread in threading.enumerate()}


@pytest.mark.long
def test_the_status_is_logged(make: MakeObject, caplog: pytest.LogCaptureFixture) -> None:
    """`printStatus` says what `getStatus` returns."""
    counter = make()
    with caplog.at_level("INFO", "raftkv"):
        counter.printStatus()
    assert f"node={counter.selfNode}" in caplog.text


class Trap:
    """Notes that it was unpickled."""

    sprung: list[bool] = []  # noqa: RUF012 - that is what it is for

    def __reduce__(self) -> Any:
        return self.sprung.append, (True,)


@pytest.mark.long
def test_nothing_is_unpickled_that_no_member_wrote(make: MakeObject) -> None:
    """An attacker who could write to the journal, but does not know the password, runs no code in the program: the record is passed over."""
    port = addresses(1)[0]
    counter = make(password="a password", clientAddress=port)
    counter.add(sync=True)
    with raftkv.connect(f"raftkv://{port}") as client:
        for forged in (pickled(Trap()), b"\0" * 32 + b"\0" + pickled(Trap()), b""):
            client.xadd("syncobj", {"records": forged, "1:1": forged})
    assert counter.add(sync=True) == 2
    assert not Trap.sprung


class Stock(SyncObjConsumer):  # type: ignore[misc]  # pysyncobj has no types
    """A consumer of a program's own, in two versions."""

    def __init__(self) -> None:
        super().__init__()
        self.pieces = 0

    @replicated_sync
    def take(self, pieces: int) -> int:
        """As many as are asked for."""
        self.pieces -= pieces
        return self.pieces

    @replicated_sync(ver=1)  # type: ignore[no-redef]
    def take(self, pieces: int) -> int:  # noqa: F811 - that is how such programs are written
        """No more than there are."""
        self.pieces = max(self.pieces - pieces, 0)
        return self.pieces


@pytest.mark.long
def test_a_newer_version_is_used_by_all_at_once(make: MakeObject) -> None:
    """Each call is of the version that was in use when it was made. A program without the newer one stops before it, and says so; it has
    not applied anything in another way than the others."""
    places, changes = addresses(3), []
    stocks = [Stock(), Stock(), Stock()]
    objects = [
        make(
            SyncObj,
            own=place,
            others=places,
            consumers=[stock],
            onCodeVersionChanged=lambda *versions: changes.append(versions),
        )
        for place, stock in zip(places, stocks, strict=True)
    ]
    assert stocks[0].take(1) == -1
    with pytest.raises(SyncObjException, match="2 is not available"):
        objects[0].setCodeVersion(2)
    objects[2]._SyncObj__engine.state.newest = 0  # as if its program were older
    objects[0].setCodeVersion(1)
    wait_until("the newer version is in use", lambda: objects[1].getCodeVersion() == 1, SECONDS)
    assert stocks[1].take(1) == 0
    with pytest.raises(SyncObjException) as raised:
        stocks[2].take(1)
    assert "upgrade this program" in str(raised.value.__cause__)
    assert stocks[2].pieces == -1
    assert set(changes) == {(0, 1)}


@pytest.mark.long
def test_a_method_may_go_to_a_newer_version(make: MakeObject) -> None:
    """As one that ends a change of the state does. It is used behind that call."""

    class Changed(Counter):
        @replicated
        def change(self) -> int:
            self.count = 5
            self.setCodeVersion(1)
            return self.getCodeVersion()

        @replicated(ver=1)
        def add(self, number: int = 1) -> int:
            self.count += 10 * number
            return self.count

    changed = make(Changed)
    assert changed.change(sync=True) == 0
    wait_until("the newer version is in use", lambda: changed.getCodeVersion() == 1, SECONDS)
    assert changed.add(sync=True) == 15


@pytest.mark.long
def test_callbacks_of_ticks_come_and_go(make: MakeObject) -> None:
    """Also where a callback removes itself; and one that fails keeps no other from being called."""
    counter = make()
    called: list[str] = []

    def once() -> None:
        counter.removeOnTickCallback(once)
        called.append("once")
        raise ValueError("no")

    counter.addOnTickCallback(once)
    counter.addOnTickCallback(lambda: called.append("always"))
    wait_until("ticks", lambda: called.count("always") > 2, SECONDS)
    assert called.count("once") == 1
    assert counter.tick_thread_alive()
    with pytest.raises(SyncObjException, match="autoTick"):
        counter.doTick()
