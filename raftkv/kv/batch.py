"""The payload of a log entry: one timestamp and a list of session batches.

A session batch holds consecutive commands of one session, already encoded, so that the leader can put batches from
other nodes into an entry without decoding them. The order of the fields is a stored format.
"""

from typing import Final

import msgspec
from msgspec import Struct

from raftkv.errors import StateDamaged
from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.kv.shards.steps import Step

FORMAT_VERSION = 1


class SessionBatch(Struct, frozen=True, array_like=True):
    """Consecutive commands of one session.

    Attributes:
        machine: the ID of the state machine that applies them.
        session: the session's ID, 16 random bytes chosen by its owner.
        first: the sequence number of the first command. A batch that starts at 1 opens the session.
        floor: the owner has received all replies up to this number, so they may be discarded.
        count: the number of commands.
        commands: the list of commands, in msgpack.
    """

    machine: int
    session: bytes
    first: int
    floor: int
    count: int
    commands: bytes


class WallOffsets(Struct, frozen=True, array_like=True):
    """Wall clock minus log clock, in milliseconds; see `kv.clocks.log_clock`.

    `cluster_ms` is the offset of the majority of voters, and converts absolute times. `voters` holds each voter's own
    offset, sorted by name, from which downtime is measured.
    """

    cluster_ms: int = 0
    voters: tuple[tuple[str, int], ...] = ()

    def of(self, voter: str) -> int:
        """Return the offset of `voter`, or the cluster's if it has none of its own."""
        return dict(self.voters).get(voter, self.cluster_ms)


NO_OFFSETS: Final = WallOffsets()
"""The offsets before any batch has set them."""


class ScriptMessage(Struct, frozen=True, array_like=True):
    """A message that a script has published, to a shard channel if `shard` is set."""

    channel: bytes
    text: bytes
    shard: bool = False


class ScriptRecord(Struct, frozen=True, array_like=True):
    """What one script did in the leader's dry run; see `kv.scripts.replay`.

    Attributes:
        calls: the list of commands that it called, in msgpack.
        digest: a hash of its request and of the replies to the calls.
        result: its reply, encoded as a list of one.
        messages: what it published.
        compiled: its source is valid, and is to be stored.
        aborted: it was stopped at a limit. `result` is the error, and there are no calls.
        slow: a call may visit many rows. This affects scheduling only.
    """

    calls: bytes
    digest: bytes
    result: bytes
    messages: list[ScriptMessage] = []
    compiled: bool = False
    aborted: bool = False
    slow: bool = False


class Batch(Struct, frozen=True, array_like=True):
    """The contents of one BATCH entry.

    Attributes:
        format: FORMAT_VERSION.
        machine_version: the version whose rules apply to the entry.
        stamp_ms: the leader's reading of the log clock.
        session_batches: the commands, by session.
        offsets: from version 2 on, replaces the stored offsets before the commands are applied.
        scripts: from version 2 on, a record for each script that the entry executes, in order.
        effects: from version 3 on, what the dry run of those scripts changed; see `kv.scripts.effects`.
        step: from version 4 on, changes the slots of the group; see `kv.shards.steps`.
        registry_bytes: from version 5 on, trims the registry's history towards this size; see `node.registry_quota`.
        script_delays_ms: from version 7 on, how long the dry run had taken after a number of scripts, if that was long
            and a logged read followed; see `kv.commands.short_read`.
        settings: from version 9 on, replaces the stored settings; see `kv.cluster_settings`.
    """

    format: int
    machine_version: int
    stamp_ms: int
    session_batches: list[SessionBatch]
    offsets: WallOffsets | None = None
    scripts: list[ScriptRecord] | None = None
    effects: bytes | None = None
    step: Step | None = None
    registry_bytes: int | None = None
    script_delays_ms: dict[int, int] | None = None
    settings: ClusterSettings | None = None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Batch)
_offsets_decoder = msgspec.msgpack.Decoder(WallOffsets)


def encode_batch(batch: Batch) -> bytes:
    """Encode `batch` as the payload of a BATCH entry."""
    if batch.settings is not None:
        return _encoder.encode(batch)
    if batch.script_delays_ms is not None:
        return _encoder.encode(msgspec.structs.astuple(batch)[:10])
    if batch.registry_bytes is not None:
        return _encoder.encode(msgspec.structs.astuple(batch)[:9])
    if batch.step is not None:
        return _encoder.encode(msgspec.structs.astuple(batch)[:8])
    if batch.offsets is None and batch.scripts is None:  # the fields are left out, as version 1 requires
        return _encoder.encode((batch.format, batch.machine_version, batch.stamp_ms, batch.session_batches))
    return _encoder.encode(msgspec.structs.astuple(batch)[: 6 if batch.effects is None else 7])  # and versions 2, 3


def decode_batch(payload: bytes) -> Batch:
    """Decode the payload of a BATCH entry.

    Raises:
        msgspec.DecodeError, msgspec.ValidationError: the payload is malformed. A committed one never is.
    """
    return _decoder.decode(payload)


def encode_offsets(offsets: WallOffsets) -> bytes:
    """Encode `offsets` as a row of the state."""
    return _encoder.encode(offsets)


def decode_offsets(row: bytes | None) -> WallOffsets:
    """Decode the offsets row, which may be absent.

    Raises:
        StateDamaged: the row is corrupt.
    """
    try:
        return NO_OFFSETS if row is None else _offsets_decoder.decode(row)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StateDamaged(
            "the clock offsets in the state are corrupt; restart the node to fetch the state from a peer"
        ) from error
