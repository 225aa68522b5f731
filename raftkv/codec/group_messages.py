"""The messages between the groups of a sharded cluster. `raftkv.node.shards` sends them.

They are msgpack arrays that start with a tag and the `family` that all groups of one cluster share. Groups upgrade
independently, so add a new field at the end, with a default.
"""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from raftkv.codec.origin import UniqueId
from raftkv.codec.peer_messages import MAX_PUBLISHED_BYTES, Digest, Name, Natural
from raftkv.errors import ProtocolError
from raftkv.kv.limits.size_limits import MAX_CHANNEL_BYTES
from raftkv.kv.shards.state import Group, Split
from raftkv.support.slots import SLOTS


class GroupBackup(Struct, frozen=True, array_like=True):
    """Where a group's backup goes.

    Attributes:
        location: its stored `backup_to`, or empty.
        is_moving: it has yet to finish a move there.
        has_arrived: it has finished that, or has a verified backup there.
        machine_version: the version in force. Release 3.0 begins no move without it.
    """

    location: Annotated[str, Meta(max_length=1_000)]
    is_moving: bool
    has_arrived: bool
    machine_version: int


class Report(Struct, frozen=True, array_like=True, tag=1):
    """What the leader of `group` knows, from its applied state.

    Attributes:
        memberships: the kind of each member that is not a voter.
        online: the members that can serve clients.
        users: a hash of the group's users.
        others: the members of third groups that the receiver may not know.
        cluster_id: differs between the copies of a group that restores and forced recoveries create.
        settings: those that must be the same in all groups, or their hashes.
        backup: None until the leader's backup service has started.
    """

    family: UniqueId
    group: Group
    leader: Name
    term: Natural
    memberships: dict[Name, Name]
    online: tuple[Name, ...]
    is_suspended: bool
    users: Digest
    splits: Annotated[tuple[Split, ...], Meta(max_length=SLOTS)]
    others: Annotated[tuple[Group, ...], Meta(max_length=SLOTS)] = ()
    cluster_id: Annotated[bytes, Meta(max_length=16)] = b""
    settings: Annotated[dict[Name, Annotated[bytes, Meta(max_length=64)]], Meta(max_length=64)] = {}
    backup: GroupBackup | None = None


class Claim(Struct, frozen=True, array_like=True, tag=2):
    """Asks `parent` for its decision on the split that began at the entry `index` of its `epoch`.

    With `is_ready`, all members of `child` have its first entry on disk, so the parent may release the slots.
    """

    family: UniqueId
    child: Name
    parent: Name
    epoch: Natural
    index: Natural
    is_ready: bool
    reply_to: Annotated[str, Meta(max_length=300)]


class Decision(Struct, frozen=True, array_like=True, tag=3):
    """The answer to a `Claim`: the parent has committed RELEASE at `released_ms` on its log clock, or ABORT if None."""

    family: UniqueId
    child: Name
    released_ms: Natural | None


class Relay(Struct, frozen=True, array_like=True, tag=4):
    """A message for the subscribers of the group `to`. Only one of its nodes gets it."""

    family: UniqueId
    to: Name
    channel: Annotated[bytes, Meta(max_length=MAX_CHANNEL_BYTES)]
    message: Annotated[bytes, Meta(max_length=MAX_PUBLISHED_BYTES)]


GroupMessage = Report | Claim | Decision | Relay

_decoder: msgspec.msgpack.Decoder[GroupMessage] = msgspec.msgpack.Decoder(GroupMessage)


def encode_group_message(message: GroupMessage) -> bytes:
    """Encode a message to another group."""
    return msgspec.msgpack.encode(message)


def decode_group_message(data: bytes) -> GroupMessage:
    """The inverse of `encode_group_message`. Raises `ProtocolError`."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"a payload of {len(data)} bytes is not a message between groups: {error}") from error
