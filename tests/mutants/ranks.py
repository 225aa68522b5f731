"""Mutants of the rank index of sorted sets, and of the rows that a store remembers among tombstones."""

from functools import partial

from raftkv.kv import rank_migration
from raftkv.kv.types import long_members, rank_index, zset
from raftkv.storage.state.churned_ranges import KnownRows
from tests.kv import test_long_names, test_rank_index
from tests.mutants import scenarios
from tests.mutants.cluster import simulated
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.storage.state import test_churned_ranges


@plant("rank-index", by=simulated(scenarios.SORTED_SETS, "rank index"))
def removals_are_not_counted(patch):
    """A rescored or removed member still counts in the index at its old position."""

    def drop_order_row(changes, found, member, score):
        changes.put_element(found, zset._order_row(found, member, score), None)

    patch.setattr(zset, "drop_order_row", drop_order_row)


@plant("rank-index", by=Checks((test_rank_index.test_an_undone_transaction_leaves_no_trace,)))
def undone_changes_are_counted(patch):
    """A rollback keeps the moves that its commands recorded for the index."""

    def moves_of(changes, found):
        commands = changes.rank_moves.setdefault(found.prefix, [])
        commands.append((found, []))
        return commands[-1][1]

    patch.setattr(zset, "moves_of", moves_of)
    patch.setattr(rank_index, "moves_of", moves_of)


@plant("rank-index", by=Checks((test_rank_index.test_a_renamed_set_does_not_escape_the_migration,)))
def renamed_sets_escape_the_migration(patch):
    """RENAME moves a set without an index to a key that the migration has passed."""
    patch.setattr(rank_migration, "renamed", lambda changes, key, value: None)


@plant("long-member-order", by=Checks((test_long_names.test_members_that_begin_alike_keep_their_order,)))
def long_members_are_ordered_by_their_head(patch):
    """All long members get the same label, so their hashes decide between those that begin alike."""
    patch.setattr(long_members, "neighbours", lambda keys, found, tied, member: (b"", None))


@plant("remembered-rows", by=Checks((partial(test_churned_ranges.check_against_a_dict, 0),)))
def remembered_rows_miss_writes(patch):
    """Writes do not update the remembered rows."""
    patch.setattr(KnownRows, "with_writes", lambda known, keys, writes: known)
