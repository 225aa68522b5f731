"""Mutants of the rules that keep a program's mistake or an outage from giving a wrong result in its objects."""

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftkv import Node, ReplicatedDict
from raftkv.client import outside_writes
from raftkv.objects import dict_feed, dict_index, set_aside
from raftkv.objects.values.json_values import JsonValues
from raftkv.raft.types import EntryId
from raftkv.server import server, waiting
from raftkv.storage.wal.wal import Wal
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects import (
    test_cancelled_pops,
    test_cut_off,
    test_dict_index,
    test_dict_mirrors,
    test_read_only,
    test_undecodable,
    test_unknown_fields,
)
from tests.objects.conftest import node_at
from tests.objects.transactions import test_mistakes
from tests.storage.wal import test_wal


def a_new_record_is_refused() -> None:
    with node_at(None) as node:
        test_unknown_fields.test_every_way_of_assigning_a_copy_is_refused_or_keeps_the_fields(node, None)


@plant("class-change", by=Checks((a_new_record_is_refused,), "DID NOT RAISE"))
def a_new_record_inherits_unknown_fields(patch: pytest.MonkeyPatch) -> None:
    """An assignment is taken for a changed copy of the record that it replaces."""
    encode = JsonValues.encode
    patch.setattr(JsonValues, "encode", lambda *arguments, derived=False: encode(*arguments, derived=True))


def a_crash_loses_no_undecodable_value() -> None:
    with node_at(None) as node:
        test_undecodable.test_the_value_is_stored_at_every_moment_at_which_its_consumer_could_crash(node, node)


@plant("class-change", by=Checks((a_crash_loses_no_undecodable_value,)))
def a_value_is_set_aside_only_after_its_removal(patch: pytest.MonkeyPatch) -> None:
    """A consumer that dies in between destroys a job that it could never have run."""

    async def expect_nothing(*arguments: object) -> None:
        pass

    patch.setattr(set_aside.Aside, "expect", expect_nothing)


def an_outside_write_is_refused() -> None:
    with node_at(None) as node:
        test_mistakes.test_an_outside_write_to_a_watched_key_is_refused(node.client.within(1))


@plant("transaction-retry", by=Checks((an_outside_write_is_refused,)))
def an_outside_write_is_repeated(patch: pytest.MonkeyPatch) -> None:
    """A write that makes its own transaction conflict is sent in every run."""
    patch.setattr(outside_writes, "_first_written", lambda writes, keys: None)


def initial_items_are_of_one_moment(monkeypatch: pytest.MonkeyPatch) -> None:
    with node_at(None) as node:
        items = ReplicatedDict(node, "items")
        test_dict_mirrors.test_the_initial_items_are_of_one_moment_beside_a_writer(node, items, monkeypatch, False)


@plant("watch-no-gap", by=Checks((initial_items_are_of_one_moment,), "two moments"))
def a_scan_is_reported_without_the_changes_during_it(patch: pytest.MonkeyPatch) -> None:
    """A mirror's values then go back in time."""

    async def fold_nothing(*arguments: object) -> bool:
        return True

    patch.setattr(dict_feed.CatchingUpCursor, "_fold", fold_nothing)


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


_CUT_OFF = test_cut_off.test_a_node_is_cut_off_if_a_majority_has_long_been_out_of_reach


@plant("bounded-staleness", by=Checks((partial(_CUT_OFF, "abcde", "", "b", 60_000, 200, True),)))
def one_reachable_voter_keeps_a_node_in_contact(patch: pytest.MonkeyPatch) -> None:
    """A minority of two nodes serves old data for ever."""
    patch.setattr(waiting, "majority", lambda count: max(count - 1, 1))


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
