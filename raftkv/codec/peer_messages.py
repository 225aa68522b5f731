"""What nodes say to each other once they know each other: the messages of the core, and the frames of the shell around it.

All of it is one tagged union, encoded with msgspec as msgpack arrays that begin with the tag: 1 to 31 belong to the core's messages
(`raft.messages`), 48 to 63 to the handshake (`codec.handshake`), all others to the shell's values here. Tags and the order of fields
are the protocol; a new field goes at the end, with a default, so that a node of the version before reads what it knows.

Decoding checks types, ranges of sizes, and numbers of elements, and nothing else: whether an index makes sense is the receiver's
business. `stream_of` says which values may overtake which.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from raftkv.codec.frames import Stream
from raftkv.codec.history import HistoryReport
from raftkv.errors import ProtocolError
from raftkv.kv.batch import Group
from raftkv.kv.command import MAX_KEY_BYTES
from raftkv.kv.wall_clocks import ClockReport
from raftkv.raft.messages import Append, InstallSnapshot, Message
from raftkv.raft.types import Entry, EntryId, Index, NodeId, SnapshotMeta

Natural = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
Checksum = Annotated[int, Meta(ge=0, le=(1 << 32) - 1)]
Session = Annotated[bytes, Meta(min_length=16, max_length=16)]
Digest = Annotated[bytes, Meta(max_length=64)]
Reason = Annotated[str, Meta(max_length=1000)]
Name = Annotated[str, Meta(min_length=1, max_length=255)]

MAX_PUBLISHED_BYTES = 64 << 20
"""The longest message of a channel. Its name is no longer than a key: it is compared with patterns."""

MARKER_CHANNEL = b"\0raftkv:marker"
"""The shard channel that a marker names. A release that knows no markers takes one for a message that has no subscribers."""

MAX_MARKER_ORIGINS = 256


class ForwardWrites(Struct, frozen=True, array_like=True, tag=32):
    """Propose this group of a session of mine. The answer is the entry, when I apply it, or `WritesRefused`."""

    group: Group


class WritesRefused(Struct, frozen=True, array_like=True, tag=33):
    """The group that begins with command `first` of `session`, and those after it, surely do not happen by my doing.

    `leader` is who leads, as far as the sender knows.
    """

    session: Session
    first: Natural
    reason: Reason
    leader: NodeId | None = None


class ReadsRefused(Struct, frozen=True, array_like=True, tag=36):
    """No read point is given here for the `ReadIndexRequest` of the same `id`; ask another node, or later."""

    id: Natural
    reason: Reason


class Health(Struct, frozen=True, array_like=True, tag=37):
    """Facts about the sender, told with a heartbeat when they have changed, and about once a second.

    `digests` are recent (applied index, digest) pairs of its state machine, oldest first. `wall_ms` is its wall clock. `quarantined`
    says why its state is not to be trusted, if so. `client_address` is where clients reach it. `machine_version` is the newest
    rules that it can apply. `fsync_us` is how long its disk usually takes for a write of the log, 0 if that is not known. Who has a higher
    `leader_priority` leads rather than others. `allowed_version` is the newest machine version to which it lets the cluster be raised,
    and `applied_version` the one in force in its state. `clocks` is explained in `kv.wall_clocks`.
    Release 0.1.0 sends nothing after `leader_priority`.
    """

    digests: Annotated[tuple[tuple[Index, Digest], ...], Meta(max_length=256)]
    wall_ms: int
    applied: Natural
    quarantined: Reason | None
    client_address: str
    machine_version: Natural = 1
    peer_address: str = ""
    process_id: Natural = 0
    role: str = ""
    term: Natural = 0
    last: Natural = 0
    committed: Natural = 0
    refusing_writes: Reason = ""
    fsync_us: Natural = 0
    leader_priority: Natural = 0
    allowed_version: Natural = 1
    applied_version: Natural = 1
    incarnation: Natural = 0
    release: Annotated[str, Meta(max_length=64)] = "0.1.0"
    history: HistoryReport | None = None
    clocks: ClockReport | None = None


class Quarantine(Struct, frozen=True, array_like=True, tag=38):
    """Your state differs from the majority's from `index` on: do not serve it, and ask for a snapshot."""

    index: Natural
    reason: Reason


class FileInfo(Struct, frozen=True, array_like=True):
    """One file of a snapshot; `crc` is the CRC32C of all of it."""

    name: Name
    size: Natural
    crc: Checksum


class SnapshotOffer(Struct, frozen=True, array_like=True, tag=39):
    """I have the snapshot `id`, in these files, for you; when you have it, hand `message` to your core."""

    id: Name
    message: InstallSnapshot
    files: Annotated[tuple[FileInfo, ...], Meta(max_length=100_000)]


class SnapshotChunkRequest(Struct, frozen=True, array_like=True, tag=40):
    """Send me `size` bytes of file number `file` (its place in the offer) at `offset`. A size of 0 asks for nothing: I am at work on what
    I have, and it moves on."""

    id: Name
    file: Natural
    offset: Natural
    size: Natural


class SnapshotChunk(Struct, frozen=True, array_like=True, tag=41):
    """The bytes that a `SnapshotChunkRequest` asked for. Frames protect it on the way, and the file's CRC at its end."""

    id: Name
    file: Natural
    offset: Natural
    data: bytes


class SnapshotDone(Struct, frozen=True, array_like=True, tag=42):
    """The transfer of `id` has ended: all of it is there and verified, or `reason` says why not. `differs`: what has arrived is not what
    was offered."""

    id: Name
    ok: bool
    reason: Reason = ""
    differs: bool = False


class TransferRequest(Struct, frozen=True, array_like=True, tag=43):
    """Somebody asks that you hand the leadership to `to`; empty for whoever is most up to date."""

    to: Annotated[str, Meta(max_length=255)]


class EntriesRequest(Struct, frozen=True, array_like=True, tag=44):
    """My log is rotten. Give me these entries, whatever your role, whether they are committed or not, if your log holds them.

    Each is named by index and term. A term of 0 is not known: then it is the entry of that index in any log that holds `anchor`. `id` is
    the asker's.
    """

    id: Natural
    anchor: EntryId
    entries: Annotated[tuple[EntryId, ...], Meta(max_length=256)]


class Omission(enum.IntEnum):
    """Why entries are not given."""

    NONE = 0
    """They are given, or were not asked for."""
    NOT_HELD = 1
    """My log does not hold them."""
    COMPACTED = 2
    """My log begins later."""
    CORRUPT = 3
    """They are rotten here, too."""
    COMPACTED_BY_FOLLOWER = 4
    """My log begins later, and I follow the leader of the term that I tell."""


class EntriesResponse(Struct, frozen=True, array_like=True, tag=45):
    """Some of the entries that the `EntriesRequest` of the same `id` asked for; `lack` says why others are not here.

    `leads`: the sender leads in `term` and has a state, so log and state hold everything that was committed in earlier terms.
    `applied`: the position of the sender's state, if the sender is a voter that has compacted the entries; release 0.1.0 does not send it.
    """

    id: Natural
    entries: Annotated[tuple[Entry, ...], Meta(max_length=256)]
    lack: Omission
    leads: bool
    term: Natural
    applied: SnapshotMeta | None = None


class Publish(Struct, frozen=True, array_like=True, tag=46):
    """A client of mine published `message` in `channel`: deliver it to the subscribers there. `shard`: to those of the shard channel of
    that name. There is no answer.

    It is message `number` of the process `origin`; both are 0 from a release that does not number its messages. With `seen` it is no
    message but a marker (`router.commands.pubsub_broadcast`): `number` messages have been published here so far, and `seen` are the latest numbers that I
    have received from other origins.
    """

    channel: Annotated[bytes, Meta(max_length=MAX_KEY_BYTES)]
    message: Annotated[bytes, Meta(max_length=MAX_PUBLISHED_BYTES)]
    shard: bool = False
    origin: Natural = 0
    number: Natural = 0
    seen: Annotated[tuple[tuple[Natural, Natural], ...], Meta(max_length=MAX_MARKER_ORIGINS)] | None = None


class ReadIndexRequest(Struct, frozen=True, array_like=True, tag=64):
    """Which entry must I have applied, to answer the reads linearizably that have come to me so far? `id` is the asker's, and never used
    twice by one process. Who asks again has given up what it asked before. `lease`: a leader's lease will do."""

    id: Natural
    lease: bool = False


class ReadIndexResponse(Struct, frozen=True, array_like=True, tag=65):
    """The answer to the `ReadIndexRequest` of the same `id`: the committed entry `index`. What was due for expiry when the log's clock showed
    `clock_ms` at the leader is gone by then, and times to live count from there."""

    id: Natural
    index: Natural
    clock_ms: Natural


class MatchIndexRequest(Struct, frozen=True, array_like=True, tag=68):
    """Clients of mine wait until other nodes have the entry `index` on disk: tell me who has it, and for a moment who else gets it."""

    index: Natural


class MatchIndexResponse(Struct, frozen=True, array_like=True, tag=69):
    """Nodes, and up to which committed entry each has the log on disk, as far as I know, who lead."""

    copies: Annotated[tuple[tuple[NodeId, Natural], ...], Meta(max_length=1000)]


class Announce(Struct, frozen=True, array_like=True, tag=66):
    """I am this incarnation of my name, and reached at `peer_address`. `joins`: make me a member, if I am none; as a `standby`: without a
    vote. `member`: my log says that I was one. `succeeds`: who had my name before kept nothing, so if he is a member, I take his place.
    `machine_version` is the newest that I can apply."""

    incarnation: Natural
    peer_address: Annotated[str, Meta(max_length=300)]
    joins: bool = False
    standby: bool = False
    member: bool = False
    succeeds: bool = False
    machine_version: Natural = 1


class Verdict(enum.IntEnum):
    """What comes of an `Announce`."""

    ASK_LEADER = 0
    """I do not lead; who does, is said if it is known."""
    MEMBER = 1
    """You are a member, or about to be."""
    WAIT = 2
    """Not now, for this reason; ask again."""
    REFUSED = 3
    """Not like this, for this reason."""
    REMOVED = 4
    """You are a member no longer."""


class AnnounceResponse(Struct, frozen=True, array_like=True, tag=67):
    """The answer to an `Announce`. `configuration` is the entry of that which says that the node was removed."""

    verdict: Verdict
    reason: Reason = ""
    leader: NodeId | None = None
    leader_address: Annotated[str, Meta(max_length=300)] = ""
    configuration: Natural = 0


RuntimeMessage = (
    ForwardWrites
    | WritesRefused
    | ReadsRefused
    | Health
    | Quarantine
    | SnapshotOffer
    | SnapshotChunkRequest
    | SnapshotChunk
    | SnapshotDone
    | TransferRequest
    | EntriesRequest
    | EntriesResponse
    | Publish
    | ReadIndexRequest
    | ReadIndexResponse
    | Announce
    | AnnounceResponse
    | MatchIndexRequest
    | MatchIndexResponse
)

PeerMessage = Message | RuntimeMessage

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[PeerMessage] = msgspec.msgpack.Decoder(PeerMessage)

# What can be large, or must keep its order with that. An Append without entries must not overtake the appends before it.
_BULK = frozenset({Append, InstallSnapshot, ForwardWrites, SnapshotOffer, SnapshotChunk, EntriesResponse, Publish})


def stream_of(value: PeerMessage) -> Stream:
    """The stream that `value` travels in."""
    return Stream.BULK if type(value) in _BULK else Stream.CONTROL


encode_message: Callable[[PeerMessage], bytes] = _encoder.encode
"""The bytes of a value."""


def decode_message(data: bytes) -> PeerMessage:
    """The value in `data`.

    Raises:
        ProtocolError: `data` is no value that this node knows.
    """
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"a payload of {len(data)} bytes is not a value of the peer protocol: {error}") from error
