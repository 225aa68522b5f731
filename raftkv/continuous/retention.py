"""Deletes old pieces, and the backups of a cluster's ancestors. `raftkv.backup.retention` deletes its own backups.

Invariants:

- A piece is deleted only if it precedes every full backup of its log, so each of those can still be replayed on.
- An ancestor loses nothing until its heir has a full backup, nor if it has written on since the restore.
"""

from __future__ import annotations

from collections import deque

from raftkv.backup.archive import delete_backup
from raftkv.backup.location import Location, reported
from raftkv.backup.manifest import Source
from raftkv.backup.retention import name_of
from raftkv.continuous.catalog import Catalog, short_id
from raftkv.continuous.header import HEADER_FILE, Header, log_name
from raftkv.continuous.log import Log
from raftkv.continuous.parallel import in_parallel
from raftkv.continuous.pieces import Piece


def prune_pieces(log: Log) -> None:
    """Delete the pieces before the oldest full backup, except the newest, which a leader continues."""
    if not log.bases:
        return
    newest = log.newest()
    for period in reversed(log.periods()):
        pieces = log.pieces_in(period)
        old = [piece for piece in pieces if piece != newest and all(_precedes(piece, base) for base in log.bases)]
        _delete_pieces(log, period, old)
        if len(old) < len(pieces):
            return


def _precedes(piece: Piece, base: Source) -> bool:
    return piece.order < (base.clock_ms, base.index) if base.clock_ms else piece.last < base.index


def prune_ancestors(catalog: Catalog, heir: Header, keep: int) -> list[str]:
    """Keep `keep` full backups in the whole line of descent of `heir`. Return the names of those that were deleted."""
    own = catalog.log(log_name(heir.source))
    if not own.bases:
        return []
    deleted: list[str] = []
    room = max(keep - len(own.bases), 0)
    for ancestor in heir.ancestors:
        log = catalog.logs.get(ancestor.log)
        if log is None or log.has_grown_since(ancestor):
            continue
        log.bases, surplus = log.bases[:room], log.bases[room:]
        for name in map(name_of, surplus):
            delete_backup(catalog.location.child(name))
            deleted.append(name)
        if room:
            prune_pieces(log)
        else:
            _delete_log(catalog, log)
        room -= len(log.bases)
    line = {ancestor.log for ancestor in heir.ancestors}
    for log in catalog.logs.values():  # a restore that was killed leaves a header, and part of a backup
        if log.name not in line and log.ancestors and log.ancestors[0].log in line and log.is_empty():
            _delete_log(catalog, log)
    return deleted


def _delete_log(catalog: Catalog, log: Log) -> None:
    for name in catalog.incomplete:
        if short_id(name) == short_id(log.name):
            delete_backup(catalog.location.child(name))
    for period in reversed(log.periods()):
        _delete_pieces(log, period, log.pieces_in(period))
    with reported(log.location, "delete"):
        log.location.delete(HEADER_FILE)
        log.location.delete_if_empty()


def _delete_pieces(log: Log, period: int, pieces: list[Piece]) -> None:
    directory = log.location.child(str(period))
    with reported(directory, "delete in"):
        deque(in_parallel(directory, _delete_piece, pieces[::-1]), maxlen=0)
        if len(pieces) == len(log.pieces_in(period)):
            directory.delete_if_empty()


def _delete_piece(directory: Location, piece: Piece) -> None:
    directory.delete(str(piece))
