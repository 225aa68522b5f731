"""The keys of a large embedded dict are read when they are needed, and still show the moment at which the loop began."""

import os
import sys
import threading
from itertools import islice

import pytest

from raftkv import ReplicatedDict, Unavailable
from raftkv.errors import StateDamaged
from raftkv.objects import dict_views
from raftkv.server.clients import local_reads, paused_scans
from tests.objects.driven_node import DrivenNode

KEYS = {f"k{number}" for number in range(1_100)}


@pytest.fixture(autouse=True)
def no_timer_is_left():
    yield
    for thread in threading.enumerate():
        if thread.name == "raftkv-scan-timer":
            thread.cancel()


def large_node(patch, fails_at=None):
    """Return a node with `KEYS`, and the list of the rows that scans have read."""
    node, scan, read = DrivenNode("HSET d " + " ".join(f"{key} 1" for key in KEYS)), local_reads.lasting_scan, []

    def counted(rows):
        for row in rows:
            if len(read) == fails_at:
                raise StateDamaged("a block is corrupt")
            read.append(row)
            yield row

    patch.setattr(paused_scans, "_PAUSE_SECONDS", 3600)
    patch.setattr(local_reads, "lasting_scan", lambda *at: counted(scan(*at)))
    return node, read


@pytest.mark.parametrize("begin", [iter, lambda items: iter(items.keys())])
def test_the_first_key_takes_a_few_rows(monkeypatch, begin):
    node, read = large_node(monkeypatch)
    assert next(begin(node.items)) in KEYS
    node.state.end()
    assert len(read) == 8


def test_a_loop_and_a_view_show_the_moment_at_which_they_began(monkeypatch):
    node, _ = large_node(monkeypatch)
    loop, view = iter(node.items), node.items.keys()
    first = next(loop)
    node.write("HSET d new 1", "HDEL d k1 k2 k3")
    assert sorted([first, *loop]) == sorted(KEYS)
    node.write("DEL d")
    assert (len(view), "k1" in view, {*view}, {*view}, [*iter(node.items)]) == (len(KEYS), True, KEYS, KEYS, [])


@pytest.mark.parametrize("earlier_loops", [0, 2], ids=["unread", "kept"])
@pytest.mark.parametrize("taken", [1, len(KEYS)])
def test_threads_that_share_a_loop_get_each_key_once(monkeypatch, earlier_loops, taken):
    """While one thread decodes the second step, another takes a key, or reaches the end."""
    node, _ = large_node(monkeypatch)
    for _ in range(earlier_loops):
        [*iter(node.items)]
    loop, decode, got = iter(node.items), dict_views._keys_in, []

    def overtaken(fields):
        monkeypatch.setattr(dict_views, "_keys_in", decode)
        other = threading.Thread(target=lambda: got.extend(islice(loop, taken)))
        other.start()
        other.join()
        return decode(fields)

    first = next(loop)
    monkeypatch.setattr(dict_views, "_keys_in", overtaken)
    assert sorted([first, *loop, *got]) == sorted(KEYS)
    assert got


def test_a_loop_goes_on_after_an_interrupted_wait(monkeypatch):
    def interrupt(scan, wait):
        raise KeyboardInterrupt

    node, _ = large_node(monkeypatch)
    loop, got = iter(node.items), []
    with monkeypatch.context() as patch:
        patch.setattr(paused_scans.PausedScan, "finish", interrupt)
        with pytest.raises(KeyboardInterrupt):
            got.extend(loop)
    assert sorted([*got, *loop]) == sorted(KEYS)


def test_keys_that_were_read_whole_twice_are_kept(monkeypatch):
    node, read = large_node(monkeypatch)
    assert [{*iter(node.items)} for _ in range(3)] == [KEYS] * 3
    assert len(read) == 2 * len(KEYS)


def test_keys_whose_first_is_read_again_and_again_are_kept(monkeypatch):
    node, read = large_node(monkeypatch)
    assert len({next(iter(node.items)) for _ in range(50)}) == 1
    assert len(read) == 5 * 8 + len(KEYS)


@pytest.mark.parametrize("event", ["time", "suspend_cache", "end"])
def test_a_paused_loop_is_finished_soon(event):
    with pytest.MonkeyPatch.context() as patch:
        node, read = large_node(patch)
        loop = iter(node.items)
        node.state._scans._timer.function() if event == "time" else getattr(node.state, event)()
    for thread in threading.enumerate():
        if thread.name == "raftkv-scan":
            thread.join()
    assert len(read) == len(KEYS)
    assert {*loop} == KEYS


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_paused_loop_is_finished_before_a_fork(monkeypatch):
    node, read = large_node(monkeypatch)
    loop = iter(node.items)
    if not (child := os.fork()):
        os._exit(0)
    os.waitpid(child, 0)
    assert (len(read), {*loop}) == (len(KEYS), KEYS)


@pytest.mark.parametrize("begin", [iter, reversed])
@pytest.mark.parametrize("view", ["items", "values"])
def test_a_loop_over_values_runs_no_python_code_in_which_threads_could_switch(monkeypatch, view, begin):
    node, _ = large_node(monkeypatch)
    loop, events, previous = begin(getattr(node.items, view)()), [], sys.getprofile()
    sys.setprofile(lambda frame, event, argument: events.append(event))
    elements = [*loop]
    sys.setprofile(previous)
    assert (len(elements), events.count("call")) == (len(KEYS), 0)


def test_a_loop_that_cannot_read_its_rest_raises(monkeypatch):
    node, _ = large_node(monkeypatch, fails_at=500)
    view = node.items.keys()
    for _ in range(2):
        with pytest.raises(Unavailable):
            [*iter(view)]


@pytest.mark.long
def test_a_paused_loop_passes_deleted_rows_and_outlasts_its_node(make_node):
    node = make_node().start()
    items = ReplicatedDict(node, "d")
    items.update(dict.fromkeys([*KEYS, *range(200)], 1))
    stored = [*items]
    with items.batch() as batch:
        for key in stored[100:300]:
            del batch[key]
    node.client.dbsize()  # moves the deletions to the disk's store
    loop = iter(items)
    node.close()
    assert len(ReplicatedDict(node.start(), "d")) == len(KEYS)
    assert [*loop] == stored[:100] + stored[300:]
