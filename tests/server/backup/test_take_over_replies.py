"""What the programs of a real node with `take_over` see while its store hangs, and after it was fenced."""

import asyncio
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import raftkv
from raftkv.backup.continuous.claims import claim_above, list_claims, write_claim
from raftkv.backup.stores.location import locate
from raftkv.client import Client
from raftkv.embedded.run import PROBE_SECONDS
from raftkv.errors import Fenced, InvalidRequest, RaftkvError, ReplyError, Unavailable, Uncertain
from raftkv.server.backup import fenced, upkeep
from raftkv.server.backup.confirmations import State
from raftkv.server.backup.uploader import LogUploader
from raftkv.server.startup import taking_over
from raftkv.storage.wal.replay import LOG_DIRECTORY
from tests.backup.continuous.nodes import logging_node
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

FENCED = "taken over"


class Tally(raftkv.Machine):
    total: int = 0

    @raftkv.command
    def add(self) -> int:
        self.total += 1
        return self.total

    @raftkv.query
    def read(self) -> int:
        return self.total


@pytest.fixture
def instance(tmp_path):
    """Returns nodes with one backup location, which they contact only when a reply needs it."""
    backups = tmp_path / "backups"
    backups.mkdir()
    common = {"backup_log_ms": 3_600_000, "restore_if_empty": True, "take_over": True}
    return lambda directory, **settings: logging_node(tmp_path / directory, backups, **common, **settings)


@pytest.fixture
def store_hangs(monkeypatch):
    """While this event is set, a request for a confirmation waits for the first one after that."""
    hangs, request = threading.Event(), LogUploader.request_confirmation
    latest = [0]

    def request_unless_hanging(self):
        if hangs.is_set():
            return latest[0] + 1
        latest[0] = request(self)
        return latest[0]

    monkeypatch.setattr(LogUploader, "request_confirmation", request_unless_hanging)
    return hangs


def has_failed(node):
    try:
        node.client.ping()
    except RaftkvError as error:
        return FENCED in str(error)
    return False


@pytest.mark.parametrize("shared", [False, True])
def test_only_local_reads_show_an_unconfirmed_write(instance, store_hangs, shared):
    with instance("data", shared=shared) as node, Tally.replicated(node, "tally") as tally:
        items, client = raftkv.ReplicatedDict(node, "items"), node.client
        items["key"] = tally.add()
        store_hangs.set()
        with pytest.raises(Uncertain):
            items.within(0.5)["key"] = 2
        wait_until("the local read", lambda: items["key"] == 2)
        for call in (
            lambda: items.within(0.3).get("key", consistent=True),
            lambda: items.within(0.3).setdefault("key", 3),
            lambda: client.transact(lambda transaction: items.using(transaction)["key"], timeout=0.3),
        ):
            with pytest.raises((Unavailable, Uncertain)):
                call()
        assert client.ping()
        assert node.status().leader
        store_hangs.clear()
        assert items.get("key", consistent=True) == 2


def test_a_machine_does_not_learn_of_its_own_call_from_the_local_state(instance, store_hangs):
    with instance("data") as node, Tally.replicated(node, "tally") as tally:
        tally.add()
        store_hangs.set()
        with pytest.raises(Uncertain):
            tally.within(0.5).add()
        assert tally.read() == 1
        store_hangs.clear()
        assert tally.consistent().read() == 2


def test_a_fenced_node_says_so_to_its_program_and_to_remote_clients(instance):
    with instance("old") as old, Client(old.url, timeout=2) as remote, ThreadPoolExecutor() as threads:
        remote.within(DEADLINE_SECONDS).set("key", "old")
        blocked = threads.submit(old.client.blpop, "jobs", DEADLINE_SECONDS)
        wait_until("the pop to block", lambda: b"blocked_clients:1" in old.client.info("clients"))
        with instance("new") as new:
            with pytest.raises(Unavailable, match=FENCED):
                remote.set("key", "late")
            assert FENCED in str(blocked.exception())
            assert has_failed(old)
            assert FENCED in str(old._run._server.check_ready())
            assert new.client.get("key") == b"old"


@pytest.mark.parametrize("host_notices", [True, False])
def test_no_process_of_a_replaced_shared_node_evicts_the_successor(instance, host_notices):
    with instance("old", shared=True) as host, instance("old", shared=True) as attached, instance("new") as new:
        if host_notices:
            with pytest.raises(Unavailable, match=FENCED):
                attached.client.get("key")
        else:
            host._run._hosted.crash()
            host.close()
        wait_until("the attached node to fail", lambda: has_failed(attached))
        with pytest.raises(Fenced):
            instance("old", shared=True).start()
        assert new.client.set("key", "new")
    with instance("old", shared=True) as restarted:
        assert restarted.client.get("key") == b"new"


def test_a_fenced_node_starts_again_only_once_it_is_closed(instance):
    with instance("old") as old, instance("new") as new:
        new.client.set("key", "new")
        with pytest.raises(Unavailable, match=FENCED):
            old.client.get("key")
        assert (old.is_fenced, old.running, new.is_fenced) == (True, True, False)
        with pytest.raises(raftkv.Fenced):
            instance("old").start()
    assert old.is_fenced
    with old:
        assert (old.client.get("key"), old.is_fenced) == (b"new", False)


@pytest.mark.parametrize("shared", [False, True])
def test_a_pop_that_the_successor_has_restored_is_delivered(instance, monkeypatch, shared):
    uploaded, replaced, prove = threading.Event(), threading.Event(), LogUploader._prove

    def prove_late(*arguments):
        if not uploaded.is_set():
            uploaded.set()
            replaced.wait(DEADLINE_SECONDS)
        prove(*arguments)

    with instance("old", shared=shared) as old, ThreadPoolExecutor() as threads:
        old.client.rpush("jobs", "first", "second")
        monkeypatch.setattr(LogUploader, "_prove", prove_late)
        pop = threads.submit(old.client.within(DEADLINE_SECONDS).lpop, "jobs")
        wait_until("the upload", uploaded.is_set)
        with instance("new") as new:
            replaced.set()
            assert (pop.result(), new.client.lpop("jobs")) == (b"first", b"second")


@pytest.mark.parametrize("shared", [False, True])
def test_without_a_successor_new_calls_fail_at_once_and_closing_ends_the_wait(instance, tmp_path, monkeypatch, shared):
    monkeypatch.setattr(fenced, "STOP_GRACE_S", 0)
    with ThreadPoolExecutor() as threads, instance("old", shared=shared) as old:
        old.client.set("key", "early")
        root = locate(str(tmp_path / "backups"))
        write_claim(root, claim_above(list_claims(root)[-1]))
        write = threads.submit(old.client.within(DEADLINE_SECONDS).set, "key", "late")
        wait_until("the node to notice", lambda: old.is_fenced)
        assert has_failed(old)
        assert not write.done()
    assert isinstance(write.exception(), Uncertain)


@pytest.mark.parametrize("loss", [None, "claim", "log", "state"])
def test_a_shared_node_moves_without_a_restore_unless_files_are_lost(instance, tmp_path, loss):
    def lose_files(end):
        end()
        if loss == "state":
            (tmp_path / "data/state/CURRENT").write_text("damaged")
        elif loss:
            shutil.rmtree(tmp_path / ("backups/claims" if loss == "claim" else f"data/{LOG_DIRECTORY}"))

    instance("data").start().close()  # the log of a restored node cannot rebuild its state
    with instance("data", shared=True) as host, instance("data", shared=True) as attached:
        attached.client.incr("count")
        claim, hosted = (tmp_path / "data/.claim").read_text(), host._run._hosted
        hosted.end = partial(lose_files, hosted.end)
        host.close()
        assert attached.client.within(DEADLINE_SECONDS).get("count") == b"1"
        assert attached.client.incr("count") == 2
        assert ((tmp_path / "data/.claim").read_text() == claim) == (loss is None)
    with instance("new") as new:
        assert new.client.get("count") == b"2"


def test_a_call_during_a_move_does_not_report_a_restore(instance, monkeypatch):
    asked, answered = threading.Event(), threading.Event()
    monkeypatch.setattr(taking_over, "may_continue", lambda *_: asked.set() or answered.wait(DEADLINE_SECONDS))
    with instance("data", shared=True) as host, instance("data", shared=True) as attached:
        host.close()
        wait_until("the request to the store", asked.is_set)
        with pytest.raises(Unavailable, match="is moving"):
            attached.client.within(PROBE_SECONDS).get("key")
        answered.set()


def test_the_segments_of_all_hosts_count_towards_a_full_backup(instance, tmp_path, monkeypatch):
    """The uploader keeps its limit, so no single host reaches it."""
    limit = 20
    monkeypatch.setattr(upkeep, "LOG_SEGMENTS_PER_BACKUP", limit)

    def full_backups():
        return {*tmp_path.glob("backups/raftkv-2*")}

    with instance("data", shared=True) as host, instance("data", shared=True) as attached:
        first, claim = wait_until("the first backup", full_backups), (tmp_path / "data/.claim").read_text()
        for leaving, staying in (host, attached), (attached, host):
            assert full_backups() == first
            for _ in range(limit // 2):
                staying.client.incr("count")
            leaving.close()
            staying.client.within(DEADLINE_SECONDS).incr("count")
            leaving.start()
        wait_until("a full backup", lambda: full_backups() - first)
        assert (tmp_path / "data/.claim").read_text() == claim
    with instance("new") as new:
        assert int(new.client.get("count")) == limit + 2


@pytest.mark.parametrize("shared", [False, True])
def test_a_node_starts_with_a_store_that_is_slower_than_its_usual_probes(instance, monkeypatch, shared):
    confirm = LogUploader._confirm

    def confirm_late(*arguments):
        asyncio.get_running_loop().call_later(1.2 * PROBE_SECONDS, confirm, *arguments)

    monkeypatch.setattr(LogUploader, "_confirm", confirm_late)
    with instance("data", shared=shared) as node:
        assert node.client.ping()


def test_what_would_bypass_the_store_is_refused(instance):
    with instance("data") as node:
        index = node.status().configuration
        for request in (
            ("RAFTKV.CHANGE", index, "add", f"n2={instance('n2')._settings.peer}"),
            ("RAFTKV.SHARD", "ENABLE"),
        ):
            with pytest.raises(ReplyError, match="take_over"):
                node.client.execute(*request)
        with pytest.raises(InvalidRequest, match="take_over"):
            node.client.writing("leader").set("key", "early")
        assert node.client.get("key") is None


def test_an_upload_does_not_confirm_a_write_that_was_applied_while_it_ran(instance, monkeypatch):
    """The write's reply may be sent as soon as its ticket is proven."""
    upload, prove, writes, proofs = LogUploader._upload, LogUploader._prove, [], []

    def write_before_the_upload_ends(uploader, worker):
        upload(uploader, worker)
        if not writes:
            ticket = uploader._tickets.newest[State.REQUESTED]
            writes.append(threads.submit(node.client.set, "late", 1))
            wait_until("the write's ticket", lambda: uploader._tickets.newest[State.REQUESTED] > ticket)
            writes.append((ticket + 1, uploader._replica.applied_index))

    def note_proof(uploader, worker, ticket):
        proofs.append((ticket, uploader._done_index))
        prove(uploader, worker, ticket)

    with instance("data") as node, ThreadPoolExecutor() as threads:
        node.client.set("first", 1)
        monkeypatch.setattr(LogUploader, "_upload", write_before_the_upload_ends)
        monkeypatch.setattr(LogUploader, "_prove", note_proof)
        node.client.set("second", 1)
        writes[0].result()
    late_ticket, late_index = writes[1]
    assert min(index for ticket, index in proofs if ticket >= late_ticket) >= late_index
