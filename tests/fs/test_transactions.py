"""A transaction reads its own writes, and belongs to the thread or task that entered it."""

import _thread
import asyncio
import copy
import errno
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

import pytest

from raftkv.fs import transaction
from raftkv_cli.polling import wait_until
from tests.fs.conftest import check_storage, noise


def in_thread(work, *arguments):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work, *arguments).result()


def test_reads_see_the_changes_on_top_of_the_latest_commits(fs, other, client):
    """So do patterns, copies and checkpoints."""
    large = noise(300_000)
    fs.pipe({"/d/old": b"old", "/log": b"one"})
    with fs.transaction:
        fs.pipe("/d/new.bin", large)
        fs.rm("/d/old")
        with fs.open("/log", "ab") as file:
            file.write(b" two")
        assert (fs.cat("/d/new.bin"), fs.cat("/log"), fs.ls("/d", detail=False)) == (large, b"one two", ["/d/new.bin"])
        other.pipe("/d/theirs", b"")
        assert fs.find("/d") == ["/d/new.bin", "/d/theirs"]
        fs.copy("/d/*.bin", "/copies/")
        fs.checkpoint("/copies", "v1")
        assert (fs.checkpoints("/copies"), other.exists("/copies")) == (["v1"], False)
    assert other.cat("/copies/new.bin", checkpoint="v1") == large
    check_storage(client)


def test_another_thread_works_outside_unless_it_enters(fs):
    """Its own transaction survives the rollback, and it does not see the transaction's."""

    def join(shared):
        with shared:
            fs.pipe("/joined", b"")

    def write_apart():
        with fs.transaction:
            fs.pipe("/theirs", b"")

    def work(shared):
        fs.pipe("/mine", b"")
        in_thread(write_apart)
        in_thread(join, shared)
        assert (fs.find("/"), in_thread(fs.find, "/")) == (["/joined", "/mine", "/theirs"], ["/theirs"])

    with pytest.raises(KeyError), fs.transaction as shared:
        raise KeyError(work(shared))
    assert fs.find("/") == ["/theirs"]


def test_tasks_of_one_thread_have_transactions_of_their_own(fs):
    """`asyncio.to_thread` works within its caller's."""

    async def write(name, barrier):
        with fs.transaction:
            await asyncio.to_thread(fs.pipe, name, b"")
            await barrier.wait()
            if name == "/failed":
                raise KeyError

    async def both():
        barrier = asyncio.Barrier(2)
        return await asyncio.gather(write("/failed", barrier), write("/done", barrier), return_exceptions=True)

    assert [type(outcome) for outcome in asyncio.run(both())] == [KeyError, type(None)]
    assert fs.find("/") == ["/done"]


def test_a_library_thread_joins_only_while_its_caller_is_certain(fs, other, monkeypatch):
    """Once another thread has used the instance, the write might be that thread's."""
    monkeypatch.setattr(transaction, "_LIBRARIES", {__name__.partition(".")[0]})

    def in_native_thread(path):
        def write():
            try:
                outcome.set_result(fs.pipe(path, b""))
            except OSError as error:
                outcome.set_result(error.errno)

        outcome = Future()
        _thread.start_new_thread(write, ())
        return outcome.result(60)

    with fs.transaction:
        assert (in_native_thread("/joined"), other.find("/")) == (None, [])
        in_thread(fs.exists, "/")
        assert in_native_thread("/refused") == errno.EBUSY
    assert other.find("/") == ["/joined"]


def test_only_its_own_thread_ends_a_started_transaction(fs):
    """Another thread would otherwise take it for committed."""
    fs.start_transaction()
    fs.pipe("/f", b"")
    with pytest.raises(OSError, match="another thread"):
        in_thread(fs.end_transaction)
    fs.end_transaction()
    assert in_thread(fs.exists, "/f")


def test_the_writes_of_a_pool_do_not_escape(fs, monkeypatch):
    """The pool's thread is older than the transaction, which waits for it."""
    monkeypatch.setattr(transaction, "WAIT_SECONDS", 0)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(fs.pipe, "/f", b"old").result()
        with fs.transaction:
            for call in ((fs.pipe, "/f", b"new"), (fs.open, "/f", "w"), (fs.rm, "/f"), (fs.mv, "/f", "/g")):
                assert pool.submit(*call).exception().errno == errno.EBUSY
    assert fs.cat("/f") == b"old"


@pytest.mark.parametrize("commits", [True, False])
def test_the_write_of_another_thread_waits_for_the_commit(fs, monkeypatch, commits):
    """So the threads of a web server can share an instance."""
    monkeypatch.setattr(transaction, "WAIT_SECONDS", 60)
    with ThreadPoolExecutor(1) as pool:
        started = fs.start_transaction()
        write = pool.submit(fs.pipe, "/f", b"")
        wait_until("the write", lambda: started.shares_instance, 60)
        started.complete(commit=commits)
    assert (write.exception() is None, fs.exists("/f")) == (commits, commits)


@pytest.mark.long
@pytest.mark.parametrize("commits", [True, False])
def test_a_bound_file_system_joins_from_any_thread(fs, other, commits):
    """Also from pyarrow's, while another thread uses the original instance."""
    arrow, dataset = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.dataset")
    with suppress(KeyError), fs.transaction as shared:
        in_thread(shared.fs.pipe, "/d/a", b"1")
        assert (in_thread(shared.fs.cat, "/d/a"), fs.cat("/d/a"), in_thread(fs.exists, "/d")) == (b"1", b"1", False)
        with shared.fs.transaction:
            dataset.write_dataset(arrow.table({"x": [1]}), "/d/t", format="csv", filesystem=shared.fs)
        assert not other.exists("/d")
        if not commits:
            raise KeyError
    assert other.find("/d") == (["/d/a", "/d/t/part-0.csv"] if commits else [])


def test_a_bound_file_system_never_writes_outside_its_transaction(fs):
    """Neither as a copy, nor after the end."""
    with fs.transaction as shared:
        bound = shared.fs
        bound.pipe("/a", b"1")
        with pytest.raises(TypeError):
            copy.copy(bound)
    for write in (lambda: bound.pipe("/a", b"2"), lambda: bound.rm("/a"), bound.start_transaction):
        with pytest.raises(OSError, match=f"Errno {errno.EROFS}"):
            write()
    assert bound.cat("/a") == b"1"
