"""Finds the *successor* of a fenced node, whose header says which of the node's last entries have survived.

A log counts only once it has a segment. Its node has then verified its first full backup, and has afterwards seen
no higher claim. So every later instance finds that log, and descends from it. Before that, a third instance may still
restore more of the fenced node's entries, or fewer.
"""

from collections.abc import Callable, Collection
from typing import Final

from msgspec import Struct

from raftkv.backup.continuous.catalog import Catalog, short_id
from raftkv.backup.continuous.claims import list_claims
from raftkv.backup.continuous.header import LOG_NAME, Ancestor
from raftkv.backup.continuous.log import Log
from raftkv.backup.stores.location import Location, reported

WAIT_S: Final = 60.0


class Successor(Struct, frozen=True):
    """`restored` is the last entry that it has of the fenced node, or None unless it continues that node's log."""

    restored: int | None = None


def longest_wait_s(own_start_s: float) -> float:
    """Return how long to wait for a successor, which may have died. Its start has about as much to do as the node's had."""
    return WAIT_S + 2 * own_start_s


def find_successor(root: Location, claim: str, own_log: str, ancestors: Collection[Ancestor]) -> Successor | None:
    """Return the instance or the rollback that has replaced the holder of `claim`; None while it is still starting.

    It blocks, and raises `BackupError`.
    """
    return _find_established(root, lambda other: other > claim, own_log, ancestors)


def highest_claim_serves(root: Location) -> bool:
    """Return whether the newest instance or rollback has finished its start. It blocks, and raises `BackupError`."""
    highest = max(list_claims(root), default="")
    return _find_established(root, lambda claim: bool(claim) and claim >= highest, "", ()) is not None


def _find_established(
    root: Location, is_high_enough: Callable[[str], bool], own_log: str, ancestors: Collection[Ancestor]
) -> Successor | None:
    with reported(root, "list"):
        names = set(filter(LOG_NAME.match, root.directories())) - {own_log, *(one.log for one in ancestors)}
    found = None
    for name in sorted(names):
        log = Log(root, name, None)
        log.header = log.read_header()
        if log.header is not None and is_high_enough(log.claim()) and _is_established(log):
            found = Successor(_restored_of(own_log, log))
            if found.restored is not None:
                break
    return found


def _is_established(log: Log) -> bool:
    if log.is_rollback:  # it never has a segment
        return bool(Catalog(log.root, None, short_id(log.name)).log(log.name).bases)
    return log.newest() is not None


def _restored_of(own_log: str, heir: Log) -> int | None:
    """A rollback records how far the log reached, and not what it has kept."""
    if heir.is_rollback or not heir.ancestors or (parent := heir.ancestors[0]).log != own_log:
        return None
    return parent.index if parent.intact_index is None else parent.intact_index
