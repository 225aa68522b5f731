"""The node's identity file: written once, in two copies, before the node first contacts a peer.

Invariants:

- The identity is created last in a new data directory, after the log. A directory with an identity belongs to a node,
  and anything missing from it is lost, not new. It is never recreated with defaults, so the node cannot forget a vote
  or an acknowledged entry by starting from zero.
- Both copies hold the same bytes. A missing or corrupt copy is restored from the other. If both are bad, the node does
  not start.
- The identity changes in only three cases: when a cluster that lost its majority is forced into a new *epoch*
  (`raftkv.server.recovery`), when a split moves the node to a new group (`raftkv.node.repair.fork`), and when
  the initial members are corrected before the cluster has formed.
- A wiped node gets a new incarnation, so its cluster treats it as a different node.

The identity holds only the initial members. The current members are in the log.
"""

import hashlib
import secrets
from collections.abc import Iterable
from contextlib import suppress

import msgspec
from msgspec import Struct

from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import Corrupt, InvariantBroken, StorageError, Unreadable
from raftkv.raft.types import Incarnation, Member, NodeId
from raftkv.storage.disk import Disk, read_file, replace_file
from raftkv.storage.repair_rules import RECOVERY_ADVICE, CopiesAction, FileStatus, decide_copies

IDENTITY_PATHS = ("identity.1", "identity.2")
IDENTITY_MAGIC = b"raftkvID"
IDENTITY_VERSION = 1
MAX_IDENTITY_BYTES = 1 << 20


class Identity(Struct, frozen=True, array_like=True):
    """The permanent attributes of a node and its data directory.

    Attributes:
        members: the configured initial members, with incarnation 0. For a joining node: the members that it found, with
            their incarnations.
        joins: the node joins a running cluster, and is a member only once the log says so.
        standby: the node joins as a non-voter.
        epoch: how many times a new cluster was forced after a loss of majority. Each epoch has its own `cluster_id`.
        root: the cluster id of the first epoch; empty during that epoch.
        spares_leader: this epoch began with a restore, and does not replace an earlier one that has a leader.
    """

    cluster_id: bytes
    cluster_name: str
    node: NodeId
    incarnation: Incarnation
    group: int
    members: tuple[Member, ...]
    format: int = IDENTITY_VERSION
    joins: bool = False
    standby: bool = False
    epoch: int = 0
    root: bytes = b""
    spares_leader: bool = False

    @property
    def first_cluster_id(self) -> bytes:
        """The cluster id of the first epoch, which all epochs have in common."""
        return self.root or self.cluster_id


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Identity)


def cluster_id(name: str, members: Iterable[Member], nonce: bytes = b"") -> bytes:
    """Return the 16-byte cluster id: a hash of the name and of the initial members' ids and addresses, in any order.

    Differently configured clusters therefore never accept each other. Nodes that bootstrap together share nothing but
    their configuration. A node that creates a cluster by itself adds a random `nonce`: if it loses its directory and
    creates another cluster with the same settings, the members of the first cluster will reject the second.
    Several nodes that create a cluster again get the same id; `codec.origin` keeps those clusters apart.
    """
    digest = hashlib.sha256(nonce)
    texts = [name]
    for member in sorted(members, key=lambda member: member.id):
        texts += (member.id, member.peer_address)
    for text in texts:
        encoded = text.encode()
        digest.update(len(encoded).to_bytes(4, "little"))
        digest.update(encoded)
    return digest.digest()[:16]


def random_incarnation() -> Incarnation:
    """Return a random incarnation in [1, 2**63), which is unique to a data directory."""
    return secrets.randbelow((1 << 63) - 1) + 1


def identity_exists(disk: Disk) -> bool:
    """Return whether the directory belongs to a node: a copy of the identity exists, valid or not."""
    return any(disk.exists(path) for path in IDENTITY_PATHS)


def load_identity(disk: Disk) -> Identity | None:
    """Return the identity, or None if the directory has none yet. Restores a missing or corrupt copy.

    Raises:
        Corrupt: neither copy is valid, or they differ.
        StorageError: a newer release wrote the file, or the disk failed.
    """
    copies = [_read_copy(disk, path) for path in IDENTITY_PATHS]
    found = [
        FileStatus.MISSING if copy is None else FileStatus.BAD if isinstance(copy, str) else FileStatus.GOOD
        for copy in copies
    ]
    payloads = [copy for copy in copies if isinstance(copy, bytes)]
    action = decide_copies(found[0], found[1], differ=len(set(payloads)) > 1)
    if action is CopiesAction.NONE:
        return None
    if action is CopiesAction.CORRUPT:
        reasons = "; ".join(
            f"{path}: {copy if isinstance(copy, str) else 'missing' if copy is None else 'differs from the other'}"
            for path, copy in zip(IDENTITY_PATHS, copies, strict=True)
        )
        raise Corrupt(f"the identity of this node cannot be read ({reasons})", RECOVERY_ADVICE)
    try:
        identity = _decoder.decode(payloads[0])
    except (ValueError, RecursionError) as error:
        raise Corrupt(
            f"{IDENTITY_PATHS[0]} has a valid checksum but is not an identity: {error}", RECOVERY_ADVICE
        ) from error
    if action is CopiesAction.REPAIR:
        _write(
            disk,
            payloads[0],
            [path for path, copy in zip(IDENTITY_PATHS, found, strict=True) if copy is not FileStatus.GOOD],
        )
    return identity


def read_identity(disk: Disk) -> Identity | None:
    """Return any valid copy of the identity, and repair nothing. Safe while the node is running.

    Raises:
        StorageError: a newer release wrote the file, or the disk failed.
    """
    for copy in [_read_copy(disk, path) for path in IDENTITY_PATHS]:
        if isinstance(copy, bytes):
            with suppress(ValueError, RecursionError):
                return _decoder.decode(copy)
    return None


def create_identity(disk: Disk, identity: Identity) -> Identity:
    """Durably store `identity` in a directory that has none, making the directory belong to that node.

    `Wal.open` must have created the log first.

    Raises:
        InvariantBroken: there is already an identity, or there is no log yet.
    """
    if identity_exists(disk):
        raise InvariantBroken("this directory has an identity; a node's identity never changes")
    if not (disk.exists("wal/manifest") and disk.exists("hard_state")):
        raise InvariantBroken(
            "the log must be created (Wal.open) before the identity: with an identity and no log a node would not start"
        )
    _write(disk, _encoder.encode(identity), IDENTITY_PATHS)
    return identity


def replace_identity(disk: Disk, identity: Identity) -> Identity:
    """Replace the stored identity. The second copy is removed first, so a crash never leaves two that differ.

    Raises:
        StorageError: the disk failed. Either the old or the new identity is in effect.
    """
    first, second = IDENTITY_PATHS
    if disk.exists(second):
        disk.unlink(second)
        disk.sync_directory("")
    _write(disk, _encoder.encode(identity), (first, second))
    return identity


def _write(disk: Disk, payload: bytes, paths: Iterable[str]) -> None:
    for path in paths:
        replace_file(disk, path, wrap(IDENTITY_MAGIC, IDENTITY_VERSION, payload))


def _read_copy(disk: Disk, path: str) -> bytes | str | None:
    """Return the payload, a description of its defect, or None if the file does not exist."""
    if not disk.exists(path):
        return None
    try:
        return unwrap(IDENTITY_MAGIC, IDENTITY_VERSION, read_file(disk, path, MAX_IDENTITY_BYTES))
    except (Damaged, Corrupt, Unreadable) as error:
        return str(error)
    except UnknownVersion as error:
        raise StorageError(f"{path}: {error}. Start the version of raftkv that wrote it, or a newer one") from error
