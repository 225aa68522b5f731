"""The restore of a node that starts with `restore_if_empty`.

Invariants:

- A node starts empty only if the location exists, can be listed, and holds no backup of any kind. What an interrupted
  scheduled backup has left is none.
- The restored state is uploaded as a full backup before the node serves. So its first write already has a base, however
  soon the machine is lost again.

The backup of a larger or sharded cluster is refused. So is a location that is missing, unreachable, damaged or forked;
the directory then stays empty. A node whose directory has data starts with that data, with these exceptions:

- It does not start if the backup shows that a later run has continued the data, or that the directory is an earlier copy.
  If a copy's log has grown as long as the backup's, this needs the continuous backup, and the entry in the copy's WAL.
- If the location is missing, or silent for 3 seconds, it starts, but stops without an upload if it later finds such a run.
- If it has writes that were never uploaded, and no later run has written, it starts, and so forks the backup.

The node looks for another cluster in the location as it starts, and three more times within three minutes.

The full backup of each start counts towards `backup_keep`. So that a crash loop cannot delete every good backup, the
node also keeps the first backup of each `backup_every_ms` period, with its log segments, for `backup_keep - 1` periods.

The last upload at a stop continues while it progresses, and gives up after about a minute if the store hangs. A second
SIGTERM or Ctrl-C limits the upload to 8 seconds in all. With `history_ms=0` there is no continuous backup, so a crash
loses all writes since the last full backup.
"""

from collections.abc import Callable, Collection
from typing import Final

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.header import LOG_NAME, Header, log_name
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.retention import prune_ancestors
from raftkv.backup.full.archive import Progress
from raftkv.backup.full.manifest import MANIFEST_FILE, Source
from raftkv.backup.full.pages import DATA_FILE, pages_of
from raftkv.backup.full.retention import BackupSet
from raftkv.backup.restore.replay import Replay, emptiness_of
from raftkv.backup.restore.source import select
from raftkv.backup.stores.location import Location, existing, reported
from raftkv.errors import BackupError
from raftkv.kv.rows.store import Rows

_RUNBOOK: Final = 'follow "Restore" in docs/operations/backup.md'
_SHARDED: Final = f"the backup is of a sharded cluster; {_RUNBOOK}"


def find_newest(
    location: Location,
    passphrase: bytes | None,
    cluster_name: str,
    warn: Callable[[str], None],
    earlier: Catalog | None = None,
) -> Replay | None:
    """Return the newest state in `location`, or None if it holds no backup. Blocks, and raises `BackupError`."""
    location = existing(location) if earlier is None else earlier.location
    catalog = Catalog(location, passphrase, earlier=earlier)
    with catalog.reading():
        is_unused = all(log.is_empty() and not (log.ancestors or log.archived) for log in catalog.logs.values())
    if is_unused and not catalog.unreadable:
        catalog.check_none_missed()
        if (other := _find_other_backup(location, 2, catalog.incomplete)) is not None:
            raise BackupError(
                f"{other} is a backup, but not a complete scheduled one in backup_to itself; correct backup_to, restore "
                "it with `raftkv backup restore`, or move it away"
            )
        for log in catalog.logs.values():
            warn(f"{emptiness_of(log)}. The node starts empty")
        for name in catalog.incomplete:
            warn(f"{location.child(name)} is incomplete, and there is no other backup. The node starts empty")
        return None
    selection = select(catalog, warn=warn)
    if len(selection.logs) > 1:
        raise BackupError(_SHARDED)
    [replay] = selection.replays()
    if replay.source.cluster_name != cluster_name:
        raise BackupError(
            f"{location} holds the cluster {replay.source.cluster_name}, and this node belongs to {cluster_name}; "
            "correct backup_to or cluster_name"
        )
    return replay


def _find_other_backup(location: Location, depth: int, ignored: Collection[str] = ()) -> Location | None:
    with reported(location, "list"):
        if not {MANIFEST_FILE, DATA_FILE}.isdisjoint(location.names()):
            return location
        names = location.directories() if depth else []
    for name in names:
        is_ignored = name.startswith(".") or name in ("lost+found", *ignored) or LOG_NAME.match(name)
        if not is_ignored and (found := _find_other_backup(location.child(name), depth - 1)):
            return found
    return None


def check_single_node(source: Source) -> None:
    """Raise `BackupError` if the cluster had other nodes, which may still be running."""
    if source.shards is not None:
        raise BackupError(_SHARDED)
    if len(source.incarnations) > 1:
        raise BackupError(f"the backup is of a cluster of {len(source.incarnations)} members; {_RUNBOOK}")


def publish(location: Location, passphrase: bytes | None, heir: Header, rows: Rows, progress: Progress) -> None:
    """Upload the header and the first full backup of a restored cluster. Without the header it would be unrelated."""
    source = heir.source
    Log(location, log_name(source), passphrase).write_header(heir)
    backups = BackupSet(location, source.cluster_name, source.cluster_id, source.origin)
    backups.add(source, pages_of(rows), passphrase, progress)


def prune_after_restore(replay: Replay, heir: Header, keep: int, period_ms: int) -> list[str]:
    """Like `prune_ancestors`, once `heir` is published. It does not read all earlier runs again."""
    replay.catalog.log(log_name(heir.source)).bases = [heir.source]
    return prune_ancestors(replay.catalog, heir, keep, period_ms)
