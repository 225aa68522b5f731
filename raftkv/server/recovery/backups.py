"""Reads how far a backup location reaches, for comparison with the nodes. Everything here blocks."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.rereading import choosing_again
from raftkv.backup.full.manifest import MANIFEST_FILE, Source
from raftkv.backup.history.protocol import Moment, Place, Time
from raftkv.backup.restore.replay import Replay
from raftkv.backup.restore.source import select
from raftkv.backup.stores.hashes import normal_forms
from raftkv.backup.stores.location import Location, disconnect, existing, limit_retries, locate, reported
from raftkv.backup.stores.moved import why_moved
from raftkv.backup.stores.redaction import redacted
from raftkv.backup.stores.stored_location import resolve, stored_form
from raftkv.backup.stores.urls import is_sftp
from raftkv.codec.recovery import BackupChoice, Holding, Reach
from raftkv.errors import BackupError, InvalidRequest, InvalidSettings
from raftkv.server.config.settings import NodeSettings
from raftkv.server.recovery.survivor import SurvivorData
from raftkv.support.slots import HOME


def permitted_location(settings: NodeSettings, asked: str) -> str:
    """Return the location `asked` with the node's own login. Raises `InvalidRequest` if the node may not read it."""
    own = settings.backup_to
    if own is not None and normal_forms(asked) & normal_forms(own):
        return own
    if is_sftp(asked) and _has_other_login(asked, own or ""):
        return asked
    try:
        return resolve(stored_form(asked), own)
    except InvalidSettings as error:
        raise InvalidRequest(
            f"{settings.name} reads only S3, SFTP and what is in its backup_to, and cannot use {redacted(asked)}; "
            "restore it on a node's machine with --data-dir"
        ) from error


def _has_other_login(asked: str, own: str) -> bool:
    """The node's own user on its own server is no other login, because only the node may know its password."""
    there, mine = urlsplit(asked), urlsplit(own if is_sftp(own) else "")
    is_own = (there.username, there.hostname, there.port or 22) == (mine.username, mine.hostname, mine.port or 22)
    return "@" in there.netloc and not (is_own and there.password is None)


@contextmanager
def open_backup(
    settings: NodeSettings, choice: BackupChoice, warn: Callable[[str], None], is_stopping: Callable[[], bool]
) -> Iterator[Replay | None]:
    """Provide the chosen state, or None if the location has no backup of the group. Raises `BackupError`."""
    location = locate(permitted_location(settings, choice.location), what="the backup location")
    try:
        yield _find(limit_retries(location, is_stopping=is_stopping), settings.backup_key, choice, warn)
    finally:
        disconnect(location)


def read_holding(
    settings: NodeSettings, choice: BackupChoice, warn: Callable[[str], None], is_stopping: Callable[[], bool]
) -> Holding | None:
    """Return what a restore of `choice` would hold. The rest is as in `open_backup`."""

    def attempt() -> Holding | None:
        with open_backup(settings, choice, warn, is_stopping) as replay:
            return None if replay is None else backup_holding(replay)

    return choosing_again(attempt)


def _find(location: Location, key: bytes | None, choice: BackupChoice, warn: Callable[[str], None]) -> Replay | None:
    with reported(location := existing(location), "list"):
        if MANIFEST_FILE in location.names():
            raise BackupError(f"{location} is a single backup; restore it on a node's machine with --data-dir")
    catalog = Catalog(location, key)
    with catalog.reading():
        if not catalog.unreadable and all(log.is_empty() and not log.archived for log in catalog.logs.values()):
            catalog.check_none_missed()
            return None
    moment: Moment | None = None if choice.at_ms is None else Time(choice.at_ms)
    selection = select(catalog, moment if choice.at_place is None else Place(*choice.at_place), choice.log, warn)
    if not choice.group and len(selection.logs) > 1:
        groups = ", ".join(sorted(log.group for log in selection.logs))
        raise InvalidRequest(f"{location} holds a sharded cluster; choose one of its groups with --group: {groups}")
    logs = [log for log in selection.logs if choice.group in ("", log.group)]
    return Replay(catalog, logs[0], selection.moment, warn) if logs else None


def backup_holding(replay: Replay) -> Holding:
    """Return what a restore of `replay` would hold."""
    source, plan = replay.source, replay.plan
    term, until_ms = source.term, source.created_ms
    for segment in reversed(plan.segments):  # for a moment between two log segments, the last one only confirms the end
        with replay.catalog.reading():
            content = replay.log.read(segment)
        if records := [record for record in content.records if record.index <= plan.place.index]:
            term, until_ms = records[-1].term, max(records[-1].clock_ms + content.offset_ms, 0)
            break
    return Holding(
        bytes.fromhex(source.cluster_id),
        bytes.fromhex(source.first_cluster_id),
        bytes.fromhex(source.unique_id or (replay.log.source or source).unique_id),
        Reach(source.epoch, term, plan.place.index),
        until_ms,
        "" if source.shards is None and replay.log.group == HOME else replay.log.group,
    )


def log_ahead_of(location: Location, survivor: SurvivorData) -> Log | None:
    """Return a log with writes that the loaded `survivor` lacks. It needs no passphrase. Raises `BackupError`."""

    def attempt() -> Log | None:
        catalog = Catalog(existing(location), None)
        catalog.check_none_missed()
        with catalog.reading():
            return _log_ahead_of(catalog, survivor)

    return choosing_again(attempt)


def _log_ahead_of(catalog: Catalog, survivor: SurvivorData) -> Log | None:
    own = survivor.source
    if moved := why_moved(catalog.location, own.cluster_name):  # the survivor may not have heard of it
        raise BackupError(moved)
    for name in catalog.unanswered:
        raise BackupError(catalog.unreadable[name])
    for log in catalog.logs.values():
        source = log.source
        if source is None or log.is_empty() or not _is_related(source, own):
            continue
        if source.cluster_id != own.cluster_id:
            if source.epoch >= own.epoch and log in catalog.ends():
                return log
        elif any((base.term, base.index) > (own.term, own.index) for base in log.bases) or (
            (newest := log.newest()) is not None and not survivor.has_entry(newest.last, newest.clock_ms)
        ):
            return log
    return None


def _is_related(one: Source, other: Source) -> bool:
    is_other_cluster = one.unique_id and other.unique_id and one.unique_id != other.unique_id
    return one.first_cluster_id == other.first_cluster_id and not is_other_cluster
