"""A cluster begun again from one node that is left, when a majority of its voters is lost for ever.

Nothing can be decided any more then, so an operator decides: what this one node holds is the truth from now on. Entries that the lost nodes
acknowledged and this one never got are gone; entries that it holds and nobody had acknowledged yet take effect. What always holds:

- The node becomes the only voter of a new *epoch* of the cluster, which has another id. So nodes of the epoch before, should they come
  back, are strangers: they can neither vote nor lead here. As soon as they meet a node of the new epoch they are told, and stop. Until then
  a majority of them goes on by itself, which nobody here can prevent: they must be lost for good.
- The new id is durable before anything else is changed. After a crash in between, the node belongs to the new epoch, cannot lead, and is
  recovered once more.

The log is open, and nobody else has it: `Wal` sees to that.
"""

from __future__ import annotations

import hashlib
import secrets

from msgspec import Struct
from msgspec.structs import replace

from raftkv.errors import InvalidRequest
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, HardState, Index, Member, NodeId, Stored
from raftkv.storage.disk import Disk
from raftkv.storage.identity import Identity, replace_identity
from raftkv.storage.wal.wal import Wal
from raftkv.storage.wal.write_plan import LogWrite


class Survivor(Struct, frozen=True):
    """What a node that is left holds. Of several, the one whose `last` entry has the greatest term, and of those the greatest index, has
    everything that any of them has. Entries after `committed` may or may not have been acknowledged. `suspect`: the end of its log was
    unreadable after a crash, so entries up to this index may be missing that it had acknowledged."""

    name: NodeId
    cluster: str
    epoch: int
    last: EntryId
    committed: Index
    voters: tuple[NodeId, ...]
    suspect: Index | None = None


def configuration_of(stored: Stored) -> Configuration:
    """The membership in force at the end of the log."""
    return stored.configurations[-1][1] if stored.configurations else stored.snapshot.configuration


def survivor(identity: Identity, stored: Stored) -> Survivor:
    """What there is to recover from.

    Raises:
        InvalidRequest: this node cannot do it; the message says why.
    """
    if stored.fenced is not None:
        raise InvalidRequest(
            f"{identity.node} has no usable state ({stored.fenced}), only a part of the log: recover from another node"
        )
    if stored.last.index == 0:
        raise InvalidRequest(
            f"{identity.node} holds nothing: recover from another node, or begin with an empty directory"
        )
    voters = configuration_of(stored).voters
    return Survivor(
        identity.node, identity.cluster_name, identity.epoch, stored.last, stored.committed, voters, stored.suspect
    )


def recover(disk: Disk, wal: Wal, identity: Identity, stored: Stored) -> Identity:
    """Make the node that `stored` describes the only voter of a new epoch. Its identity from now on.

    Raises:
        StorageError: the disk failed. The same call may be made again.
    """
    drawn = secrets.token_bytes(16)
    cluster = hashlib.sha256(b"recovered" + identity.cluster_id + drawn).digest()[:16]
    next_epoch = replace(identity, cluster_id=cluster, epoch=identity.epoch + 1, root=identity.first_cluster_id)
    succeeded = replace_identity(disk, next_epoch)
    before = configuration_of(stored)
    address = next((member.peer_address for member in before.members if member.id == identity.node), "")
    alone = replace(
        before,
        members=(Member(identity.node, identity.incarnation, address),),
        voters=(identity.node,),
        outgoing=(),
        learners=(),
        standbys=(),
        replaced=(),
    )
    term = max(stored.hard_state.term, stored.last.term) + 1
    entry = Entry(stored.last.index + 1, term, EntryKind.CONFIGURATION, encode_configuration(alone))
    wal.write([LogWrite(0, HardState(term), None, (entry,), stored.committed)])
    wal.clear_uncertain_tail()
    return succeeded
