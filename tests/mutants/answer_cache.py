"""Mutants of the cache of an embedded node: one for each reason to drop an answer."""

from functools import partial

from raftkv.kv import answer_cache
from raftkv.kv.answer_cache import Cells, Generation
from raftkv.kv.state_machine import KvMachine
from raftkv.node.replica.replica import Replica
from raftkv.objects import dictionary
from raftkv.server import local_reads
from raftkv.server.local_reads import LocalReader
from raftkv.server.paused_scans import PausedScans
from raftkv.server.server import Server
from raftkv.storage.state.write_back import WriteBackStore
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects import test_answer_cache as driven
from tests.objects import test_cached_reads, test_paused_scans
from tests.replica.test_state_drop import test_a_state_that_stops_serving_is_reported as is_reported


def _caught_by(check, *arguments):
    return plant("answer-cache", by=Checks((partial(check, *arguments) if arguments else check,)))


def _caught_by_entry(entry, layout=driven.UNPACKED):
    return _caught_by(driven.test_an_entry_drops_what_it_changes, entry, layout)


@_caught_by_entry("field")
def a_written_field_stays_cached(patch):
    """The element rows of an entry drop nothing."""
    patch.setattr(answer_cache, "_drop_fields", lambda by_prefix, rows: None)


@_caught_by_entry("field")
def the_copy_of_a_written_field_stays(patch):
    """Only its cell is removed."""
    patch.setattr(Cells, "drop_item", lambda tables, key: tables.items.pop(key, None))


@_caught_by_entry("replacement")
def the_copies_of_a_replaced_hash_stay(patch):
    """Only its cells are removed."""
    patch.setattr(Cells, "drop_items", lambda tables: tables.items.clear())


@_caught_by(driven.test_an_entry_may_interrupt_the_clearing_of_the_cache_at_any_line)
def a_copy_is_dropped_only_with_its_cell(patch):
    """An entry misses the copies that another thread has yet to clear."""
    drop_items = Cells.drop_items
    patch.setattr(Cells, "drop_items", lambda tables: tables.items and drop_items(tables))


@_caught_by(driven.test_the_copying_of_a_value_may_be_interrupted_at_any_line, "write")
def a_value_is_copied_after_its_cell_was_removed(patch):
    """The reader does not check that the cell is still there."""
    get_item = dictionary.ReplicatedDict.__getitem__

    def copy_late(items, key):
        if key in items._cells and key not in items._cell_values:
            value = items._cells[key].value
            items._cell_values[key] = value
            return value
        return get_item(items, key)

    patch.setattr(dictionary.ReplicatedDict, "__getitem__", copy_late)


@_caught_by(driven.test_each_value_type_decodes_for_itself)
def all_value_types_share_their_copies(patch):
    """A typed dict returns a scalar that only an untyped one accepts."""
    keep = dictionary.DictOperations._keep_table

    def keep_shared(items, node, tables):
        tables.copies[items._scalars] = tables.copies.setdefault(frozenset(), {})
        keep(items, node, tables)

    patch.setattr(dictionary.DictOperations, "_keep_table", keep_shared)


@_caught_by_entry("field", "")
def a_packed_hash_stays_cached(patch):
    """Its fields are expected in element rows."""
    patch.setattr(answer_cache, "_element_prefix", lambda row: b"any")


@_caught_by_entry("replacement")
def a_replaced_hash_stays_cached(patch):
    """Any two hashes at one key count as the same."""

    class AlwaysEqual(bytes):
        __hash__ = bytes.__hash__

        def __eq__(self, other):
            return True

    prefix_of = answer_cache._element_prefix
    patch.setattr(answer_cache, "_element_prefix", lambda row: AlwaysEqual(prefix_of(row)))


@_caught_by_entry("deletion")
def the_replies_about_a_written_key_stay_cached(patch):
    """Only items are dropped, and not a length."""
    open_reply = Generation.open_reply
    patch.setattr(Generation, "open_reply", lambda generation, row, request: open_reply(generation, b"", request))


@_caught_by_entry("flush")
def answers_survive_a_flush(patch):
    """Range deletions drop nothing."""
    patch.setattr(answer_cache, "_flushes", lambda changes, space: False)


@_caught_by_entry("swap")
def answers_survive_a_swap(patch):
    """SWAPDB writes no value row, and drops nothing."""
    patch.setattr(answer_cache, "SWAPS_ROW", b"")


@_caught_by(driven.test_a_split_drops_the_items_that_move)
def answers_survive_a_split(patch):
    """A change of the group's slots drops nothing."""
    patch.setattr(answer_cache, "SHARDS_ROW", b"")


@_caught_by(driven.test_items_expire_before_they_are_deleted)
def expired_items_stay_cached_until_they_are_deleted(patch):
    """A backlog of expiries drops nothing."""
    patch.setattr(KvMachine, "has_overdue_rows", lambda machine, clock_ms: False)


@_caught_by(driven.test_a_state_that_may_not_be_read_has_no_cache, "leader")
def answers_survive_the_loss_of_the_leader(patch):
    """Items with a TTL stay cached, though no entry will expire them."""
    patch.setattr(local_reads, "_is_readable", lambda replica: replica.ready_to_serve)


@_caught_by(driven.test_a_state_that_may_not_be_read_has_no_cache, "ready_to_serve")
def answers_survive_a_quarantine(patch):
    """The cache ignores whether the replica serves."""
    patch.setattr(local_reads, "_is_readable", lambda replica: replica.leader is not None)


@plant("answer-cache", by=Checks(tuple(partial(is_reported, cause) for cause in ("drop", "reopen", "quarantine"))))
def a_replica_stops_serving_in_silence(patch):
    """It reports no quarantine, and no dropped or reopened store."""
    patch.setattr(Replica, "_report_serving", lambda replica: None)


@_caught_by(driven.test_a_new_state_machine_gets_an_empty_cache)
def answers_survive_a_snapshot(patch):
    """A new state machine takes over the cache as it is."""
    patch.setattr(LocalReader, "suspend_cache", lambda reader: None)


@_caught_by(driven.test_a_stopping_node_has_no_cache)
def answers_survive_the_end_of_the_node(patch):
    """Only uncached reads end."""
    patch.setattr(LocalReader, "end", lambda reader: setattr(reader, "_replica", lambda: None))


@_caught_by(test_cached_reads.test_a_closed_node_has_no_cache_although_another_continues)
def the_dicts_of_a_closed_node_keep_their_tables(patch):
    """They go on reading while another `Node` has the run."""
    patch.setattr(LocalReader, "clear_cache", lambda reader: None)


@_caught_by(test_cached_reads.test_a_failed_node_has_no_cache)
def answers_survive_a_failure(patch):
    """They are served until the failed node has stopped."""
    patch.setattr(Server, "_on_failure", lambda server, error: server.stop())


@_caught_by(test_cached_reads.test_a_forked_child_asks_its_node_again)
def answers_survive_a_fork(patch):
    """A child reads its copy of the parent's cache."""
    patch.setattr(dictionary, "process_flag", lambda: b"\1")


@_caught_by(driven.test_a_read_may_be_interrupted_at_any_line, "clear")
def a_cell_is_filled_after_the_cache_was_cleared(patch):
    """A dict keeps its table, which no entry reaches any more."""

    def fill(generation, cell, answer, value=...):
        cell.answer, cell.value = answer, value

    patch.setattr(Generation, "fill", fill)


@_caught_by(driven.test_a_read_may_be_interrupted_at_any_line, "swap")
def a_cell_is_filled_from_a_later_state(patch):
    """After SWAPDB, the cell belongs to the row of another database."""
    patch.setattr(LocalReader, "_may_keep", lambda reader, machine, moment: True)


@_caught_by(driven.test_a_loop_shows_one_moment_although_entries_follow)
def a_loop_shares_the_dirty_rows(patch):
    """Later entries change the rows that it has not reached."""
    patch.setattr(WriteBackStore, "lasting_scan", WriteBackStore.scan)


@_caught_by(test_paused_scans.test_a_paused_loop_is_finished_soon, "end")
def a_paused_loop_keeps_the_store_open(patch):
    """The node cannot be started again."""
    patch.setattr(PausedScans, "add", lambda scans, scan: None)
