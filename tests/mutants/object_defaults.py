"""Mutants of the rules that keep a program's mistake or an outage from giving a wrong result in its objects."""

from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import pytest

from raftkv import Node, ReplicatedDict
from raftkv.objects import dict_index, set_aside
from raftkv.raft.types import EntryId
from raftkv.server import read_only, server
from raftkv.storage.wal.wal import Wal
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects import (
    test_cancelled_pops,
    test_dict_index,
    test_read_only,
)
from tests.objects.conftest import node_at
from tests.storage.wal import test_wal


def index_queries_see_earlier_writes() -> None:
    with node_at(None) as node:
        test_dict_index.catch_ups_of(node, ReplicatedDict(node, "items"), [False])


@plant("read-index-scope", by=Checks((index_queries_see_earlier_writes,), "missed an earlier write"))
def an_index_query_shares_an_earlier_catch_up(patch: pytest.MonkeyPatch) -> None:
    """A catch-up counts from its end, so a query that was called meanwhile misses its own program's write."""
    catch_up = dict_index.IndexOperations._catch_up

    async def count_from_the_end(index, state, consistent):
        patch.setattr(index, "_tickets", iter(range(-1, -9, -1)))
        return await catch_up(index, state, consistent)

    patch.setattr(dict_index.IndexOperations, "_catch_up", count_from_the_end)


def a_cancelled_get_loses_nothing() -> None:
    with node_at(None) as node:
        test_cancelled_pops.test_a_pop_that_is_cancelled_after_it_was_sent_leaves_the_object_as_it_was(node, "get")


@plant("pop-delivery", by=Checks((a_cancelled_get_loses_nothing,)))
def a_cancelled_pop_keeps_its_value(patch: pytest.MonkeyPatch) -> None:
    """The value is removed, and reaches nobody."""

    async def restore_nothing(*arguments: object) -> None:
        pass

    patch.setattr(set_aside.Aside, "_restore", restore_nothing)


def a_seal_commits_no_replaced_entry() -> None:
    test_wal.test_a_seal_records_the_commit_of_an_applied_entry_only_if_the_log_has_that_entry(EntryId(2, 2), 1)


@plant("seal-after-sync", by=Checks((a_seal_commits_no_replaced_entry,), "wrong commit index"))
def a_seal_commits_whatever_entry_has_the_applied_index(patch: pytest.MonkeyPatch) -> None:
    """After a restart, the node applies an entry that its leader was about to replace."""
    seal = Wal.seal

    def ignore_the_term(wal):
        index = wal.last_applied().index
        wal.last_applied = lambda: EntryId(index, wal.term_at(index) or 0)
        seal(wal)

    patch.setattr(Wal, "seal", ignore_the_term)


def a_read_only_node_refuses_writes() -> None:
    with TemporaryDirectory() as place, Node(test_read_only.write_stopped_node(Path(place)), read_only=True) as reader:
        test_read_only.test_every_way_of_writing_is_refused(reader)


@plant("reader-changes-nothing", by=Checks((a_read_only_node_refuses_writes,), "DID NOT RAISE"))
def a_read_only_node_trusts_its_program(patch: pytest.MonkeyPatch) -> None:
    """The program's writes are acknowledged, and vanish with the copy."""
    patch.setattr(server, "freeze", lambda node, clients: None)


def a_read_only_node_refuses_a_partial_log() -> None:
    with TemporaryDirectory() as place, pytest.MonkeyPatch.context() as patch:
        stopped = test_read_only.write_stopped_node(Path(place, "data"))
        test_read_only.test_a_log_that_may_have_lost_its_end_is_refused(stopped, Path(place), patch)


@plant("reader-whole-log", by=Checks((a_read_only_node_refuses_a_partial_log,), "DID NOT RAISE"))
def a_read_only_node_overlooks_an_unreadable_end(patch: pytest.MonkeyPatch) -> None:
    """It shows a value that an acknowledged write may have replaced."""
    apply_log = read_only._apply_log

    def overlook(data, *others):
        data.stored = msgspec.structs.replace(data.stored, suspect=None)
        return apply_log(data, *others)

    patch.setattr(read_only, "_apply_log", overlook)
