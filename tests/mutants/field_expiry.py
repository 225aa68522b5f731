"""Mutants of the expiry of hash fields."""

from functools import partial

from raftkv.kv.commands import hash_combined
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions.rules import Rules, Version6
from raftkv.server import local_reads
from tests.kv.commands import test_hash_combined as combined
from tests.kv.commands import test_overdue_fields as overdue
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant


def _caught_by(check, *arguments):
    return plant("field-expiry", by=Checks((partial(check, *arguments),)))


@_caught_by(overdue.test_reads_of_a_whole_hash_skip_expired_fields, "rows", True)
def expired_fields_are_listed(patch):
    """A field is listed until it is deleted."""
    patch.setattr(Rules, "hides_expired_fields", False)


@_caught_by(overdue.test_an_entry_hides_expired_fields_from_version_7, 6, [22, 2])
def old_entries_hide_expired_fields(patch):
    """Replicas of two releases would diverge."""
    patch.setattr(Version6, "hides_expired_fields", True)


@_caught_by(overdue.test_a_dict_skips_expired_items, "rows")
def a_loop_over_a_dict_visits_expired_items(patch):
    """It reads the rows directly."""
    patch.setattr(local_reads, "_without", lambda rows, overdue: rows)


@_caught_by(overdue.test_a_dict_skips_expired_items, "packed")
def attached_processes_keep_expired_items(patch):
    """The revision of the hash has not changed yet."""
    patch.setattr(KvMachine, "has_overdue", False)


@_caught_by(combined.test_hsetex_sets_keeps_or_removes_the_ttl)
def hsetex_keeps_an_old_ttl(patch):
    """The new value expires with the old one."""
    patch.setattr(hash_combined, "persist_fields", lambda changes, collection, fields: None)


@_caught_by(combined.test_an_expired_field_is_missing_before_it_is_deleted)
def hgetex_revives_an_expired_field(patch):
    """It finds the row, and renews its TTL."""
    patch.setattr(hash_combined, "is_expired", lambda changes, collection, field: False)
