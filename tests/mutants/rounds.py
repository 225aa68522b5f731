"""Mutants of the rules by which a connection's requests share consensus rounds."""

from functools import partial

from raftkv.router.connection import Connection
from raftkv.router.frontend import local_dispatch
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.router import test_covered_reads, test_independent_commands

_COVER_ENDS = tuple(
    partial(test_covered_reads.test_the_cover_ends_at_a_command_that_waits_or_bypasses_the_log, [command])
    for command in ("BLPOP l 0.1", "WAIT 2 100", "SUBSCRIBE c", "PUBLISH c m")
)


@plant("covered-read", by=Checks((*_COVER_ENDS, test_covered_reads.test_a_refused_write_covers_nothing)))
def a_cover_never_ends(patch):
    """A read skips its read index even after a refused write, a wait or a message."""
    patch.setattr(Connection, "end_cover", lambda connection: None)


@plant(
    "covered-read", by=Checks((test_covered_reads.test_a_read_that_arrives_after_the_write_was_issued_is_not_covered,))
)
def a_write_covers_later_arrivals(patch):
    """A read skips its read index although it arrived after the write's entry was appended."""
    patch.setattr(Connection, "is_covered", lambda connection, count: connection.covered_until > 0)


@plant("publish-between-writes", by=Checks((test_independent_commands.test_publish_stays_a_barrier,)))
def publish_is_no_barrier(patch):
    """PUBLISH is dispatched like PING, so the writes around it share an entry."""
    patch.setattr(local_dispatch, "INDEPENDENT", local_dispatch.INDEPENDENT | {"publish"})
