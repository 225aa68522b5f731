"""Transactions, the journal, and operations that race with each other."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import msgspec
import pytest

import raftkv
from tests.fs.conftest import blobs, check_storage
from tests.fs.writers import FILES, Killed, kill, write_all


def before_write(monkeypatch, fs, number, action):
    """Call `action` before the atomic write of `fs` with this `number`, counting from 0."""
    count, write = itertools.count(), type(fs._store).write

    def intercepted(*args):
        if next(count) == number:
            action()
        write(fs._store, *args)

    monkeypatch.setattr(fs._store, "write", intercepted)


def state(fs):
    return fs.cat("/", recursive=True), fs.checkpoints()


def test_a_transaction_is_all_or_nothing(fs, other, client):
    """It covers removals and renames, and nested blocks."""
    fs.pipe({"/old": b"old", "/moved": b"moved"})

    def change():
        with fs.transaction:
            fs.pipe("/new/a", b"a")
        fs.rm("/old")
        fs.mv("/moved", "/new")
        with pytest.raises(NotADirectoryError):
            fs.mkdir("/new/a/b")
        assert other.find("/") == ["/moved", "/old"]

    with pytest.raises(KeyError), fs.transaction:
        raise KeyError(change())
    with fs.transaction:
        change()
    assert other.find("/") == ["/new/a", "/new/moved"]
    check_storage(client)


def test_a_transaction_with_a_lost_part_fails(fs, other):
    """A file that failed, one that is still open and a late conflict each prevent the commit."""

    def failed():
        with pytest.raises(KeyError), fs.open("/b", "wb"):
            raise KeyError

    def conflict():
        fs.pipe_file("/b", b"mine", mode="create")
        other.pipe("/b", b"theirs")

    for spoil in (failed, lambda: fs.open("/b", "wb"), conflict):
        fs.start_transaction()
        fs.pipe("/a", b"a")
        spoil()
        with pytest.raises(OSError, match=r"nothing was changed|File exists"):
            fs.end_transaction()
        assert not other.exists("/a")


def test_threads_have_transactions_of_their_own(fs):
    """One commits while another is rolled back."""
    with pytest.raises(KeyError), fs.transaction, ThreadPoolExecutor(1) as pool:
        raise KeyError(fs.pipe("/lost", b""), pool.submit(write_all, fs).result())
    assert fs.find("/") == sorted(FILES)


LARGE = {
    "rename": lambda fs: fs.mv("/d", "/e"),
    "transaction": write_all,
    "remove": lambda fs: fs.rm("/d", recursive=True),
    "checkpoint": lambda fs: fs.checkpoint("/d", "v2"),
    "restore": lambda fs: fs.restore("/d", "v1"),
}


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("name", LARGE)
def test_a_writer_may_die_before_any_write(fs, other, client, short_steps, monkeypatch, name):
    """The next client finds the old state or the new one, and nothing leaks."""
    seen = []
    for number in range(100):
        client.execute("FLUSHALL")
        other.pipe("/d/0/0", b"first")
        other.checkpoint("/d", "v1")
        other.pipe(dict.fromkeys([*FILES][1 : 2 if name == "transaction" else None], b"second"))
        before_write(monkeypatch, fs, number, kill)
        try:
            LARGE[name](fs)
            break
        except Killed:
            seen.append(state(other))
            check_storage(client)
    assert [found for found, _ in itertools.groupby(seen)] == [seen[0], state(other)]
    assert seen.count(state(other)) > 2


@pytest.mark.long
@pytest.mark.parametrize("lost", ["/d/0/0", "/d/2/8"])
def test_a_journal_whose_content_has_expired_is_undone(fs, other, client, short_steps, monkeypatch, lost):
    """The blobs that it has already made permanent get their TTL back."""

    def expire():
        client.delete(*(key for key in blobs(client) if client.hget(key, "0")[8:] == FILES[lost]))

    before_write(monkeypatch, fs, 0, expire)
    with pytest.raises(OSError, match="before the commit"):
        write_all(fs)
    assert other.ls("/") == []
    check_storage(client)


@pytest.mark.long
def test_renewals_do_not_disturb_a_large_commit(fs, client, monkeypatch):
    """With thousands of uploads, some lease is renewed between every read and the next write."""
    read, rounds = fs._store.read, itertools.count()

    def read_and_renew(commands):
        replies = read(commands)
        assert next(rounds) < 40
        client.execute("PEXPIRE", key, 60_000 + next(rounds) * 1000, "GT")
        return replies

    with fs.transaction:
        fs.pipe({f"/d/{number}": b"x" for number in range(70)})
        key = blobs(client).pop()
        monkeypatch.setattr(fs._store, "read", read_and_renew)
    assert client.hlen("raftfs:dir:/d") == 70


def test_a_journal_cannot_reach_other_keys(fs, client, short_steps):
    """A user who may write only files must not borrow the rights of the next client."""
    client.set("secret", "kept")
    client.rpush("raftfs:journal", msgspec.msgpack.encode([[[b"DEL", b"raftfs:x", b"secret"]]]))
    with pytest.raises(OSError, match="corrupt"):
        fs.ls("/")
    assert client.get("secret") == b"kept"


RACERS = {
    "overwrite": lambda fs: fs.pipe("/d/f", b"new"),
    "remove": lambda fs: fs.rm("/d/f"),
    "remove its copy": lambda fs: fs.rm("/twin"),
    "copy": lambda fs: fs.cp_file("/d/f", "/copy"),
    "create": lambda fs: fs.pipe("/d/sub/g", b"g"),
    "create a file there": lambda fs: fs.pipe("/d/sub", b"sub"),
    "rename": lambda fs: fs.mv("/d", "/e"),
    "checkpoint": lambda fs: fs.checkpoint("/d", "v1"),
}


@pytest.mark.sample(4)
@pytest.mark.parametrize("first", RACERS)
@pytest.mark.long
def test_an_operation_that_is_overtaken_keeps_the_storage_exact(fs, other, client, monkeypatch, first):
    """Another operation commits between its reads and its write."""
    for second in RACERS.values():
        client.execute("FLUSHALL")
        other.pipe("/d/f", b"old")
        other.cp_file("/d/f", "/twin")
        before_write(monkeypatch, fs, 0, lambda second=second: second(other))
        with suppress(FileExistsError, FileNotFoundError, IsADirectoryError, NotADirectoryError):
            RACERS[first](fs)
        check_storage(client)


def test_writers_of_different_files_do_not_conflict(fs, other, monkeypatch):
    """Even in one directory, the first attempt succeeds."""
    other.mkdir("/d")
    before_write(monkeypatch, fs, 1, kill)
    read = fs._store.read
    monkeypatch.setattr(fs._store, "read", lambda commands: (read(commands), other.pipe("/d/theirs", b""))[0])
    fs.pipe("/d/mine", b"")
    assert other.find("/") == ["/d/mine", "/d/theirs"]


def test_a_search_sees_all_of_a_commit_or_none(fs, other, monkeypatch):
    """A directory moves from one that the search has not read yet to one that it has."""
    other.pipe("/a/b/c/f", b"")
    count, read = itertools.count(), fs._store.read

    def read_slowly(commands):
        if next(count) == 1:
            other.mv("/a/b", "/b")
        return read(commands)

    monkeypatch.setattr(fs._store, "read", read_slowly)
    assert fs.find("/") == ["/b/c/f"]


def test_the_gate_of_a_dead_client_is_opened(fs, client):
    """The next writer gets the lock, and so knows that the gate has no owner."""
    client.set("raftfs:gate", "")
    fs.pipe("/f", b"")
    assert not client.exists("raftfs:gate")


@pytest.mark.long
def test_nothing_starves(client):
    """Appends to one file and checkpoints all finish while other writers never pause."""
    stop = threading.Event()

    def churn(name):
        fs = raftkv.fs.FileSystem(client)
        while not stop.is_set():
            fs.pipe(f"/d/{name}", b"x")

    def append(letter):
        for _ in range(10):
            with raftkv.fs.FileSystem(client).open("/d/log", "a") as file:
                file.write(letter)

    fs = raftkv.fs.FileSystem(client)
    fs.mkdir("/d")
    with ThreadPoolExecutor(8) as pool:
        churning, appending = pool.map(churn, "xyz"), pool.map(append, "abcd")
        try:
            for number in range(5):
                fs.checkpoint("/d", f"v{number}")
            list(appending)
        finally:
            stop.set()
        list(churning)
    assert sorted(fs.cat("/d/log")) == sorted(b"abcd" * 10)
    check_storage(client)


@pytest.mark.exhaustive
def test_commits_exceed_the_limits_of_one_write(fs):
    """25,000 files are written, checkpointed, renamed and restored."""
    with fs.transaction:
        fs.pipe("/big/seed", b"x")
        for number in range(25_000):
            fs.pipe(f"/big/{number % 7}/{number:0400}", b"x" * (number % 5 == 0))
    fs.checkpoint("/big", "v1")
    fs.mv("/big", "/moved")
    fs.restore("/big", "v1")
    assert (fs.du("/big"), len(fs.find("/moved"))) == (5_001, 25_001)
