"""Mutants of the history."""

from contextlib import closing

from msgspec import structs

from raftkv.backup.history import replay
from raftkv.backup.history.archive import Archive, Origin
from raftkv.raft.types import EntryKind
from tests.history import test_replay
from tests.mutants.directories import InTempDirectory
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant


def _on_recorder(test, *arguments):
    def check(directory):
        node = test_replay.Recorder(directory)
        with closing(node.state):
            test(node, *arguments)

    return Checks((InTempDirectory(test.__name__, check),))


@plant("history-verified", by=_on_recorder(test_replay.test_a_replay_with_another_digest_is_refused))
def a_replay_is_not_checked(patch):
    """The past is rebuilt without comparing digests."""
    apply = replay._apply
    patch.setattr(replay, "_apply", lambda machine, record: apply(machine, structs.replace(record, digest=b"")))


_REFOUNDED = ("owner", b"one", "gen-00000001"), ("owner", b"two"), False


@plant("history-one-log", by=_on_recorder(test_replay.test_the_logs_of_two_foundings_are_never_mixed, *_REFOUNDED))
def the_history_outlives_its_founding(patch):
    """A node keeps its history when it gets the state of another founding."""
    patch.setattr(Origin, "continues", lambda origin, earlier: True)


@plant("history-gives-way", by=_on_recorder(test_replay.test_the_history_gives_way_to_the_disk_and_returns))
def the_history_fills_the_disk(patch):
    """The history stays when space runs out."""
    patch.setattr(Archive, "_shortage", lambda archive, update: False)


_UNSTAMPED = test_replay.test_an_entry_without_a_time_is_kept_for_a_continuous_backup, EntryKind.NOOP, True


@plant("history-for-uploads", by=_on_recorder(*_UNSTAMPED))
def a_no_op_expires_with_the_last_write(patch):
    """A new leader's no-op counts as being as old as the write before it."""
    is_unneeded = Archive._oldest_is_unneeded

    def forgetting(archive, now_ms, size):
        archive.spans[0].unstamped_ms = 0
        return is_unneeded(archive, now_ms, size)

    patch.setattr(Archive, "_oldest_is_unneeded", forgetting)
