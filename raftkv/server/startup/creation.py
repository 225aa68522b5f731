"""Says what a node's settings imply about creating a cluster, and compares them with its directory.

Settings *create a cluster* if an empty node with them needs no `raftkv bootstrap`.
`raftkv.node.membership.initial_members` keeps a running cluster from outgrowing such settings.
"""

from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.node.membership.initial_members import left_behind, members_with_disks, objection
from raftkv.raft.types import Configuration, NodeId
from raftkv.server.config.settings import NodeSettings
from raftkv.server.peers.peer_link import dial_interval_s
from raftkv.storage.disk import Disk
from raftkv.storage.identity import Identity
from raftkv.storage.restore_marks import RESTORED_PATH
from raftkv.storage.start_record import load_history

_MARGIN_SECONDS: Final = 0.05


def _creation_list(settings: NodeSettings) -> tuple[NodeId, ...]:
    return tuple(sorted(settings.cluster or ())) if settings.creates_cluster else ()


def initial_members_of(settings: NodeSettings) -> tuple[NodeId, ...]:
    """Return the nodes within which `settings` keep the cluster, or none if it may grow freely.

    An ephemeral node needs the settings that create its cluster at every start, and an unedited `SyncObj` cannot change
    them.
    """
    return () if settings.joins_caller or settings.data_dir is None else _creation_list(settings)


def creates_alone(settings: NodeSettings) -> bool:
    """Return whether `settings` create a cluster of one node. If not, a copy of a sole voter may have missed others."""
    return len(_creation_list(settings)) == 1


def listen_seconds(settings: NodeSettings) -> float:
    """Return how long a node must listen until every running member has dialed it; 0 if it can have none."""
    if settings.restore_if_empty or settings.peer_address.port == 0 or settings.injected.new_peer_address:
        return 0.0
    return dial_interval_s(is_loopback=settings.peer_address.is_loopback) + _MARGIN_SECONDS


def first_node_wait_s(settings: NodeSettings) -> float:
    """Return how long an empty or marked first node listens before it leads.

    Its cluster may have grown under other settings, which a machine snapshot or a rolled-back release has undone.
    """
    return listen_seconds(settings) if creates_alone(settings) and not settings.default_ports else 0.0


def was_always_alone(disk: Disk, identity: Identity) -> bool:
    """Return whether the node created its cluster alone, and has never met another member."""
    if len(identity.members) != 1 or identity.joins or identity.epoch:
        return False
    history = load_history(disk)[0]
    return bool(history.starts) and not history.peers and len(history.attendance.members) <= 1


def ignores_other_nodes(disk: Disk, identity: Identity) -> bool:
    """Return whether the node would ignore those in its settings. A restored backup asks them, in `restore_guard`."""
    return not disk.exists(RESTORED_PATH) and was_always_alone(disk, identity)


def check_not_outgrown(settings: NodeSettings, disk: Disk) -> None:
    """Raise `InvalidSettings` if the directory knows a member with a disk that `settings` would leave behind."""
    if initial_members := initial_members_of(settings):
        disks = members_with_disks(load_history(disk)[0].attendance)
        if left := left_behind(initial_members, Configuration(), disks):
            raise InvalidSettings(objection(settings.name, left))
