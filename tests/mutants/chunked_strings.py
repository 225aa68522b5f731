"""Mutants of long strings in chunks."""

import random

from raftkv.kv.cost_limits import Budget
from raftkv.kv.keyspace import Changes
from raftkv.kv.types import chunked_string
from raftkv.kv.versions.rules import Version5
from raftkv.sim.swarm import with_tiny_chunks
from tests.kv.types import test_chunked_strings
from tests.mutants import scenarios
from tests.mutants.cluster import simulated
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant


@plant("string-chunks", by=Checks((test_chunked_strings.test_an_old_row_converts_when_it_is_written,)))
def version_5_writes_chunks(patch):
    """A cluster that may still roll back gets rows that the last release cannot read."""
    patch.setattr(Version5, "chunks_long_strings", True)


@plant("string-chunks", by=simulated(with_tiny_chunks(scenarios.QUIET, random.Random(0)), "string chunks"))
def deleted_strings_keep_their_chunks(patch):
    """Their space never comes back."""
    patch.setattr(chunked_string, "_delete_chunks", lambda changes, string, numbers: None)


@plant("string-chunks", by=Checks((test_chunked_strings.test_a_dump_is_restored_with_its_ttl,)))
def chunked_strings_are_not_counted(patch):
    """A deletion then assumes that no key has other rows."""
    patch.setattr(Changes, "_count", lambda changes, difference, space: None)


@plant("string-chunks", by=Checks((test_chunked_strings.test_a_failed_transaction_restores_the_chunks,)))
def chunks_are_not_rolled_back(patch):
    """A chunk bypasses the undo log."""

    def put_chunk(changes, string, number, chunk):
        changes.rows[chunked_string._name(string, number)] = chunk

    patch.setattr(chunked_string, "_put_chunk", put_chunk)


@plant("chunk-costs", by=Checks((test_chunked_strings.test_renaming_does_not_evade_the_limit_on_memory,)))
def renamed_chunks_are_not_held(patch):
    """A transaction can build any number of strings at one key, and rename each."""
    patch.setattr(Budget, "rename", lambda budget, key, to, length: None)


@plant("chunk-costs", by=Checks((test_chunked_strings.test_repeated_edits_hold_at_most_the_whole_string,)))
def each_edit_holds_another_chunk(patch):
    """Many edits of one string exceed the limit on rewritten bytes, although the whole string fits it."""
    write_part = Budget.write_part
    patch.setattr(Budget, "write_part", lambda budget, key, size, length: write_part(budget, key, size, 1 << 60))
