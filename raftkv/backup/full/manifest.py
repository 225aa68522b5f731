"""The manifest: a JSON file that describes a backup. It is written last, so only a complete backup has one.

Every byte of the file is checked. Its outer layout and the field `version` are the same in all versions of the format,
so damage is never mistaken for a newer release.
"""

import hashlib
import re
from datetime import UTC
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from raftkv import __version__
from raftkv.codec.origin import MAX_INCARNATIONS, Origin, origin_of
from raftkv.errors import BackupError
from raftkv.kv.rows.encoding import UNIQUE_ID_ROW
from raftkv.kv.rows.store import Rows
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.kv.state_machine import read_position
from raftkv.raft.membership import decode_configuration
from raftkv.raft.types import Configuration, Incarnation
from raftkv.storage.identity import Identity
from raftkv.support.dates import datetime

MANIFEST_FILE: Final = "manifest.json"
FORMAT_VERSION: Final = 1
MAX_MANIFEST_BYTES: Final = 64 << 10
CLAIM_PATTERN: Final = r"\A[0-9]{12}-[0-9a-f]{16}\Z"
Claim = Annotated[str, Meta(pattern=CLAIM_PATTERN)]

_LAYOUT: Final = re.compile(
    rb'\{"backup": (.*),\n"hmac": "([0-9a-f]{64}|)",\n"sha256": "([0-9a-f]{64})"\}\n', re.DOTALL
)
_START: Final = b'{"backup": {\n'
_END: Final = re.compile(rb'"sha256": "[^"]*"\s*\}')

_Natural = Annotated[int, Meta(ge=0, lt=1 << 62)]
_Name = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9][A-Za-z0-9._+-]{0,62}\Z")]
_Hex16 = Annotated[str, Meta(pattern=r"\A[0-9a-f]{32}\Z")]
_Hex32 = Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class TornManifest(BackupError):
    """A manifest lacks its end, as after an interrupted upload."""


class GroupMap(Struct, frozen=True):
    """Which group of a sharded cluster a backup holds, and the map as that group knew it.

    Attributes:
        family: the id that all groups of the cluster have in common.
        slots: the first and last slot of each group. A new group is missing until it opens.
    """

    group: _Name
    family: Annotated[str, Meta(pattern=r"\A([0-9a-f]{32})?\Z")]
    slots: dict[_Name, tuple[_Natural, _Natural]]


def group_map_of(rows: Rows) -> GroupMap | None:
    """Return the map in the state `rows`; None unless sharding is enabled."""
    if (state := decode_state(rows.get(SHARDS_ROW))) is None:
        return None
    return GroupMap(state.group, state.family.hex(), {name: (its[0], its[-1]) for name, its in state.ranges.items()})


class Source(Struct, frozen=True, kw_only=True):
    """The node and the log position that a backup was taken from.

    Attributes:
        first_cluster_id: the id that all epochs of the cluster have in common.
        created_ms: the node's wall clock, in Unix milliseconds.
        digest: the running digest of the state at `index`.
        estimated_rows: the store's estimate, for showing progress.
        unique_id: the unique id, if the state has one.
        incarnations: those of the members. Releases before 0.3.0 record neither of the two.
        shards: set if the cluster is sharded. The backup then holds only one group.
        clock_ms: the log's clock at `index`, which places the backup among the log segments of a continuous backup.
        claim: that of a node with `take_over`.
        begun_ms: that of the epoch's `Configuration`, if an operator has begun it.
        has_passphrase: set if the node has one for its own backups, so that a manual one needs one too.
    """

    cluster_name: _Name
    cluster_id: _Hex16
    first_cluster_id: _Hex16
    epoch: _Natural
    node: _Name
    release: _Name
    created_ms: Annotated[int, Meta(ge=0, lt=1 << 47)]
    index: _Natural
    term: _Natural
    machine_version: _Natural
    digest: _Hex16
    estimated_rows: _Natural = 0
    unique_id: Annotated[str, Meta(pattern=r"\A([0-9a-f]{32})?\Z")] = msgspec.field(default="", name="founding")
    incarnations: Annotated[tuple[Incarnation, ...], Meta(max_length=MAX_INCARNATIONS)] = ()
    shards: GroupMap | None = None
    clock_ms: _Natural | UnsetType = UNSET
    claim: Claim | UnsetType = UNSET
    begun_ms: _Natural | UnsetType = UNSET
    has_passphrase: bool | UnsetType = UNSET

    def is_other_epoch_of(self, other: Source) -> bool:
        """Return whether a recovery or a restore lies between the two, so that both descend from one cluster."""
        is_related = self.first_cluster_id == other.first_cluster_id and self.origin.is_tied_to(other.origin)
        return is_related and self.cluster_id != other.cluster_id

    @property
    def origin(self) -> Origin:
        """Which cluster the state comes from, among those with the same settings."""
        return Origin(bytes.fromhex(self.unique_id), self.incarnations)

    @property
    def created(self) -> datetime:
        """`created_ms` as a time in UTC."""
        return datetime.fromtimestamp(self.created_ms // 1000, UTC)


def state_facts(rows: Rows) -> dict[str, Any]:
    """Return the fields of a `Source` that the state `rows` determines."""
    position = read_position(rows)
    members = Configuration() if position.configuration is None else decode_configuration(position.configuration)
    origin = origin_of(rows.get(UNIQUE_ID_ROW) or b"", members)
    return {
        "index": position.index,
        "term": position.term,
        "machine_version": position.version,
        "digest": position.digest.hex(),
        "unique_id": origin.unique_id.hex(),
        "incarnations": origin.incarnations,
        "shards": group_map_of(rows),
        "begun_ms": members.begun_ms or UNSET,
    }


def describe_state(identity: Identity, rows: Rows, created_ms: int, estimated_rows: int) -> Source:
    """Return the source of a backup of `rows`, the state of the node `identity`."""
    return Source(
        cluster_name=identity.cluster_name,
        cluster_id=identity.cluster_id.hex(),
        first_cluster_id=identity.first_cluster_id.hex(),
        epoch=identity.epoch,
        node=identity.node,
        release=__version__,
        created_ms=created_ms,
        estimated_rows=estimated_rows,
        **state_facts(rows),
    )


class Manifest(Struct, frozen=True, kw_only=True):
    """The description of a complete backup.

    Attributes:
        scheduled: a node made the backup on its schedule, so retention may delete it.
        salt: set if the backup is encrypted.
    """

    version: int = FORMAT_VERSION
    source: Source
    scheduled: bool
    rows: _Natural
    data_bytes: _Natural
    data_sha256: _Hex32
    salt: _Hex16 | None


class _Versioned(Struct):
    version: int


class ManifestFile(Struct, frozen=True):
    """A decoded manifest, with the bytes that `hmac` signs. `hmac` is empty unless the backup is encrypted."""

    manifest: Manifest
    body: bytes
    hmac: str


def encode_body(manifest: Manifest) -> bytes:
    """Return the part of the file that is signed."""
    return msgspec.json.format(msgspec.json.encode(manifest), indent=2)


def encode_file(body: bytes, hmac: str) -> bytes:
    """Return the whole file."""
    signature = hmac.encode()
    checksum = hashlib.sha256(body + signature).hexdigest().encode()
    return b'{"backup": %b,\n"hmac": "%b",\n"sha256": "%b"}\n' % (body, signature, checksum)


def _is_torn(data: bytes) -> bool:
    """A power failure can also leave zeros. An editor that has changed the line endings leaves the last line whole."""
    has_start = data.startswith(_START) or _START.startswith(data)
    return not any(data) or (has_start and _END.search(data) is None)


def decode_file(data: bytes) -> ManifestFile:
    """Decode a manifest and check its checksum.

    Raises:
        BackupError: it is damaged, or a newer release wrote it.
    """
    parts = _LAYOUT.fullmatch(data) if len(data) <= MAX_MANIFEST_BYTES else None
    if parts is None and len(data) <= MAX_MANIFEST_BYTES and _is_torn(data):
        raise TornManifest(f"{MANIFEST_FILE} is damaged: it is incomplete")
    if parts is None:
        raise BackupError(f"{MANIFEST_FILE} is damaged, was edited, or is not the manifest of a raftkv backup")
    body, hmac = parts[1], parts[2].decode()
    if encode_file(body, hmac) != data:
        raise BackupError(f"{MANIFEST_FILE} is damaged: its checksum is wrong")
    try:
        version = msgspec.json.decode(body, type=_Versioned).version
        if version != FORMAT_VERSION:
            raise BackupError(f"upgrade raftkv: the backup has format {version}, this release knows {FORMAT_VERSION}")
        return ManifestFile(msgspec.json.decode(body, type=Manifest), body, hmac)
    except (ValueError, RecursionError) as error:
        raise BackupError(f"{MANIFEST_FILE} is invalid: {error}") from error
