"""Keeps a node stopped once it has met a later epoch of its cluster.

Without the mark, a majority of such nodes would serve again whenever they started before that epoch's nodes, and the
writes that they acknowledged would be lost.
"""

from raftkv.errors import StorageError
from raftkv.server.config.settings import NodeSettings
from raftkv.storage.disk import Disk
from raftkv.storage.identity import read_identity
from raftkv.storage.restore_marks import SUPERSEDED_PATH, load_mark, store_mark
from raftkv.support.events import EventLogger


def mark_superseded(disk: Disk, cluster_id: bytes, reason: str, events: EventLogger) -> None:
    """Durably record that the node's epoch has ended, and log `reason`. The node must acknowledge nothing more."""
    try:
        store_mark(disk, SUPERSEDED_PATH, cluster_id, reason)
    except StorageError as error:
        reason += f". Do not start it with this directory again, because it could not record that ({error})"
    events.warning("node_removed", reason=reason)


def why_superseded(settings: NodeSettings, disk: Disk) -> str:
    """Return why the node must not start, and the ways on; empty if it has no mark. Raises `StorageError`."""
    identity = read_identity(disk) if disk.exists(SUPERSEDED_PATH) else None
    if identity is None or (reason := load_mark(disk, SUPERSEDED_PATH, identity.cluster_id)) is None:
        return ""
    return (
        f"at an earlier start {identity.node} found that {reason}. To go on with this node's data instead, stop all "
        f"nodes of that epoch, move their directories away, and delete {settings.data_dir}/{SUPERSEDED_PATH}. If that "
        "epoch has written to the backup, then delete its log with `raftkv backup prune LOCATION --log NAME`"
    )
