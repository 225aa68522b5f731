"""The journal and its follower."""

import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import raftkv
from raftkv import Node
from raftkv.client import Client
from raftkv.errors import Corrupt
from raftkv.objects.machine import journal as journal_module
from raftkv.objects.machine import journal_follower as host_module
from raftkv.objects.machine.journal import START, EntryId, Journal
from raftkv.objects.machine.journal_follower import JournalFollower
from tests.objects.conftest import node_at


class Words:
    """Remembers all records. Each comes to how many there are."""

    def __init__(self) -> None:
        self.words: list[bytes] = []

    def apply(self, record: bytes, time_ms: int) -> object:
        """One more."""
        assert time_ms > 0
        self.words.append(record)
        return len(self.words)

    def snapshot(self) -> bytes:
        """All."""
        return b" ".join(self.words)

    def restore(self, snapshot: bytes) -> None:
        """All again."""
        self.words = snapshot.split()


@contextmanager
def following(node: Node | Client[bytes], name: str) -> Iterator[tuple[JournalFollower, Words]]:
    """A state that follows the journal `name`."""
    words = Words()
    host = JournalFollower(Journal(node, name), words)
    host.open(10)
    host.run()
    try:
        yield host, words
    finally:
        host.close()


@pytest.mark.long
def test_all_states_become_the_same(node: Node) -> None:
    """Records from several threads of two processes are applied in one order, and each caller gets its own result."""
    with following(node, "same") as (one, first), following(node, "same") as (two, second):
        outcomes: list[object] = []

        def work(host: JournalFollower, letter: str) -> None:
            for number in range(50):
                outcomes.append(host.call(f"{letter}{number}".encode(), 10))  # noqa: PERF401 - the others do too

        threads = [
            threading.Thread(target=work, args=(host, letter)) for host, letter in ((one, "a"), (one, "b"), (two, "c"))
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert sorted(map(int, map(str, outcomes))) == list(range(1, 151))
        one.catch_up(10)
        two.catch_up(10)
        assert first.words == second.words
        assert [word for word in first.words if word.startswith(b"a")] == [b"a%d" % number for number in range(50)]


@pytest.mark.long
def test_a_snapshot_replaces_records(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The journal stays short, a new follower gets the whole state, and a lagging one learns which results are lost."""
    monkeypatch.setattr(host_module, "_MIN_SNAPSHOT_THRESHOLD_BYTES", 2000)
    monkeypatch.setattr(journal_module, "_PIECE_BYTES", 100)
    words = Words()
    slow = JournalFollower(Journal(node, "long"), words)
    slow.open(10)
    told: list[object] = []
    slow.submit(b"mine", told.append)
    assert slow.send()
    with following(node, "long") as (host, first):
        for number in range(200):
            assert host.call(b"%d" % number, 10) == number + 2
        assert node.client.xlen("long") < 200
    while slow.follow(0):
        pass
    assert [type(one) for one in told] == [raftkv.Uncertain]
    assert words.words == first.words
    with following(node, "long") as (_, later):
        assert later.words == first.words
    deadline_s = time.monotonic() + 30
    while len(set(node.client.scan_iter(match="long*"))) > 3:  # a host that was closed ends what it was saving
        assert time.monotonic() < deadline_s, "pieces of old checkpoints are left"


def test_records_after_a_snapshot_are_kept() -> None:
    """A state is saved while the journal goes on: a caller that comes then has the records behind the checkpoint too, which are nowhere else."""
    with node_at(None) as alone:
        host = JournalFollower(Journal(alone, "cut"), Words())
        host.open(10)
        for word in (b"early", b"later"):
            host.submit(word, lambda outcome: None)
            assert host.send()
            if word == b"early":
                assert host.follow(0)
                host.take_snapshot()
        assert host.save()
        host.close()
        with following(alone, "cut") as (_, next_one):
            assert next_one.words == [b"early", b"later"], next_one.words


def test_record_that_was_not_sent_is_never_applied(node: Node) -> None:
    """The call times out while its record is queued, or while the journal is not being read."""
    words = Words()
    host = JournalFollower(Journal(node, "late"), words)
    host.open(10)
    with pytest.raises(raftkv.Unavailable, match="did not happen"):
        host.call(b"never", 0.01)
    assert not host.send()

    def send() -> None:
        while not host.send():
            pass

    sender = threading.Thread(target=send)
    sender.start()
    with pytest.raises(raftkv.Uncertain, match="may have happened"):
        host.call(b"sent", 0.5)
    sender.join()
    assert host.follow(0)
    assert words.words == [b"sent"]


def test_a_callback_that_raises_disturbs_nobody(node: Node) -> None:
    """The record behind it is applied once, and answered."""

    def fail(outcome: object) -> None:
        raise ValueError(outcome)

    with following(node, "callbacks") as (host, words):
        host.submit(b"one", fail)
        assert host.call(b"two", 10) == 2
        assert words.words == [b"one", b"two"]


def test_an_error_of_the_state_ends_the_following(node: Node) -> None:
    """The follower stops, and every waiting caller gets the reason."""

    class Broken(Words):
        def apply(self, record: bytes, time_ms: int) -> object:
            raise ZeroDivisionError("oh")

    host = JournalFollower(Journal(node, "broken"), Broken())
    host.open(10)
    host.run()
    with pytest.raises(raftkv.Uncertain, match="oh"):
        host.call(b"one", 10)
    with pytest.raises(raftkv.Unavailable, match="oh"):
        host.call(b"two", 10)


def test_an_older_snapshot_is_discarded(node: Node) -> None:
    """Two processes may save at a time."""
    journal = Journal(node, "saved")
    places = [journal.append({str(number): b"x"}, 5) for number in range(3)]
    assert journal.save(places[1], b"newer")
    assert not journal.save(places[0], b"older")
    assert journal.load() == (places[1], b"newer")
    assert journal.read(START, 10, 0) is None
    read = journal.read(places[1], 10, 0)
    assert read is not None
    assert [place for place, _ in read] == places[2:]
    assert journal.last(5) == places[2]


@pytest.mark.long
def test_concurrent_snapshots_are_compared(node: Node) -> None:
    """The newest stays, whichever came first, and nothing is left of the others."""
    journal = Journal(node, "together")
    places = [journal.append({str(number): b"x"}, 5) for number in range(8)]
    with ThreadPoolExecutor(len(places)) as pool:
        saved = list(pool.map(lambda place: journal.save(place, b"%d-%d" % place), places))
    assert saved[-1]
    assert journal.load() == (places[-1], b"%d-%d" % places[-1])
    assert len(set(node.client.scan_iter(match="together*"))) == 3


def test_older_entries_are_read(node: Node) -> None:
    """They have a field for each record."""
    node.client.xadd("older", {"1:1": b"one", "1:2": b"two"})
    with following(node, "older") as (host, words):
        assert host.call(b"three", 10) == 3
        assert words.words == [b"one", b"two", b"three"]


def test_a_malformed_entry_is_not_skipped(node: Node) -> None:
    """Something else has written to the stream: nobody knows what it meant, so no state goes on behind it."""
    node.client.xadd("foreign", {"records": b"hello"})
    with pytest.raises(Corrupt, match="another program wrote it"):
        Journal(node, "foreign").read(START, 10, 0)


@pytest.mark.long
def test_a_record_that_is_too_large_harms_no_other(node: Node) -> None:
    """What fits in no entry is refused when it is given, not when it is sent together with others; the largest goes with them."""
    words = Words()
    host = JournalFollower(Journal(node, "large"), words)
    host.open(10)
    told: list[object] = []
    with pytest.raises(raftkv.InvalidRequest, match="too large"):
        host.submit(bytes(host_module.MAX_RECORD_BYTES + 1), told.append)
    for size in (1, host_module._MAX_BATCH_BYTES - 2, host_module.MAX_RECORD_BYTES, 2):
        host.submit(bytes(size), told.append)
    while host.send():
        pass
    while len(told) < 4:
        assert host.follow(0)
    assert told == [1, 2, 3, 4]


def test_a_state_that_cannot_be_saved_is_followed_on(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The records stay in the journal, from which everybody can make it."""

    class Unsaved(Words):
        def snapshot(self) -> bytes:
            raise ValueError("no")

    monkeypatch.setattr(host_module, "_MIN_SNAPSHOT_THRESHOLD_BYTES", 100)
    host = JournalFollower(Journal(node, "unsaved"), Unsaved())
    host.open(10)
    host.run()
    assert [host.call(b"x", 10) for _ in range(5)] == [1, 2, 3, 4, 5]
    host.close()
    assert node.client.xlen("unsaved") == 5


def test_a_forked_child_cannot_use_the_follower(node: Node) -> None:
    """There it would read an old state for ever, and wait for threads that it does not have."""
    with following(node, "forked") as (host, _):
        host.check()
        process = host._process
        host._process = process + 1
        with pytest.raises(raftkv.InvalidRequest, match="forked"):
            host.check()
        with pytest.raises(raftkv.InvalidRequest, match="forked"):
            host.call(b"x", 10)
        with host._changed:  # as a thread may have had it at the fork, which never gives it back there
            closing = threading.Thread(target=host.close, daemon=True)
            closing.start()
            closing.join(5)
            assert not closing.is_alive()
        host._process = process
        assert host.call(b"x", 10) == 1


def test_a_journal_that_was_deleted_is_followed_no_more(node: Node) -> None:
    """Else this state would have what was before, and that of a process that comes later would not."""
    with following(node, "deleted") as (host, words), following(node, "deleted") as (other, _):
        host.call(b"one", 10)
        other.catch_up(10)
        node.client.delete("deleted")
        with pytest.raises(raftkv.Uncertain):
            host.call(b"two", 10)
        with pytest.raises(raftkv.Unavailable, match="deleted"):
            host.call(b"three", 10)
        assert words.words == [b"one"]
    with following(node, "deleted") as (host, later):
        assert later.words == [b"two"]
        host.take_snapshot()
        while not node.client.exists("deleted:checkpoint"):
            pass
        node.client.delete("deleted")
        assert host.call(b"four", 10) == 2, "the checkpoint has all that this state has"


def test_the_end_of_a_journal_is_never_an_old_one(node: Node) -> None:
    """Where a program has a client that reads what any node has, it would wait for too little before it calls its state the newest."""
    with raftkv.connect(node.url) as client:
        assert Journal(client.reading("local"), "end")._client()._view.reads == "linearizable"
        assert Journal(client.reading("local"), "end")._client(reads=True)._view.reads == "session"


def test_a_snapshot_older_than_the_state_is_not_loaded(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node may have gone back to an older state between two reads. Records would be applied again on top of themselves."""
    words = Words()
    host = JournalFollower(Journal(node, "back"), words)
    host.open(10)
    host.submit(b"one", lambda outcome: None)
    assert host.send()
    assert host.follow(0)
    with monkeypatch.context() as patched:
        patched.setattr(host._journal, "read", lambda *_: None)
        assert host.follow(0)
    host.follow(0)
    assert words.words == [b"one"]


@pytest.mark.long
def test_programs_that_end_at_once_leave_no_endless_journal(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each is gone before it has saved what it was to save, so one of them does it before anything else."""
    monkeypatch.setattr(host_module, "_MIN_SNAPSHOT_THRESHOLD_BYTES", 1000)
    for number in range(50):
        words = Words()
        host = JournalFollower(Journal(node, "hurried"), words)
        host.open(10)
        told: list[object] = []
        host.submit(b"%d" % number, told.append)
        host.send()
        while not told:
            host.follow(0)
        host.save()
        assert told == [number + 1]
    assert node.client.xlen("hurried") < 25


def test_a_state_that_has_half_of_an_entry_is_shown_to_nobody(node: Node) -> None:
    """A thread that waited for the lock must not read or save that state, or others would apply the half twice."""

    class Half(Words):
        def apply(self, record: bytes, time_ms: int) -> object:
            if record == b"two":
                raise MemoryError
            return super().apply(record, time_ms)

    host = JournalFollower(Journal(node, "half"), Half())
    host.open(10)
    for word in (b"one", b"two"):
        host.submit(word, lambda outcome: None)
    assert host.send()
    with pytest.raises(MemoryError):
        host.follow(0)
    with pytest.raises(raftkv.Unavailable, match="no longer followed"):
        host.check()
    host.take_snapshot()
    host.save()
    with following(node, "half") as (_, later):
        assert later.words == [b"one", b"two"]


def test_the_following_outlives_an_unblocked_client(node: Node) -> None:
    """CLIENT UNBLOCK is for waiting clients, and the thread that follows does so nearly always."""
    with raftkv.connect(node.url) as client, following(client, "unblocked") as (host, _):
        assert host.call(b"one", 10) == 1
        unblocked = 0
        while not unblocked:
            ids = [line.split()[0].removeprefix(b"id=") for line in node.client.execute("CLIENT", "LIST").splitlines()]
            unblocked = sum(node.client.execute("CLIENT", "UNBLOCK", one, "ERROR") for one in ids)
        assert host.call(b"two", 10) == 2


def test_a_patient_host_keeps_the_order(node: Node) -> None:
    """What could not be sent goes before what was given later, and what was withdrawn meanwhile does not go at all."""

    class Blocked(Journal):
        """Refuses as long as it is told to."""

        blocked = True

        def append(self, records: Mapping[str, bytes], timeout_s: float) -> EntryId:
            if self.blocked:
                raise raftkv.Unavailable("there is no leader")
            return super().append(records, timeout_s)

    words, journal = Words(), Blocked(node, "patient")
    host = JournalFollower(journal, words, patient=True)
    told: list[object] = []
    names = [host.submit(word, told.append) for word in (b"one", b"never", b"two")]
    assert host.send()
    host.withdraw(names[1], 1.0)
    host.submit(b"three", told.append)
    assert host.send()
    assert [type(one) for one in told] == [raftkv.Unavailable]
    journal.blocked = False
    assert host.send()
    assert host.follow(1.0)
    assert words.words == [b"one", b"two", b"three"]
    assert told[1:] == [1, 2, 3]


def test_nobody_waits_until_the_state_is_saved(node: Node) -> None:
    """To write a large state to the cluster takes seconds. Meanwhile records are sent and applied."""
    saving, go_on = threading.Event(), threading.Event()

    class Slow(Journal):
        """One that takes its time."""

        def save(self, place: EntryId, state: bytes) -> bool:
            saving.set()
            return go_on.wait(60) and super().save(place, state)

    host = JournalFollower(Slow(node, "saving"), Words())
    host.open(10)
    host.run()
    try:
        assert host.call(b"one", 10) == 1
        host.take_snapshot()
        assert saving.wait(10)
        assert host.call(b"two", 10) == 2
    finally:
        go_on.set()
        host.close()


def test_an_entry_that_was_interrupted_is_not_applied_again(node: Node) -> None:
    """Ctrl-C in the middle of a record makes the state unusable."""

    class Interrupted(Words):
        def apply(self, record: bytes, time_ms: int) -> object:
            super().apply(record, time_ms)
            raise KeyboardInterrupt

    words = Interrupted()
    host = JournalFollower(Journal(node, "interrupted"), words)
    host.submit(b"one", lambda outcome: None)
    assert host.send()
    with pytest.raises(KeyboardInterrupt):
        host.follow(1.0)
    with pytest.raises(raftkv.Unavailable, match="KeyboardInterrupt"):
        host.follow(1.0)
    assert words.words == [b"one"]
