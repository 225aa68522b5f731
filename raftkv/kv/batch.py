"""The payload of a log entry: many commands, in groups, under one stamp of the log's clock.

A group holds consecutive commands of one session for one machine, already encoded by `kv.commands.table`, so that a leader can put groups
of other nodes into an entry, and the log can carry them, without decoding a command. The field order is a format on disk.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from raftkv.errors import StateDamaged

FORMAT_VERSION = 1


class Group(Struct, frozen=True, array_like=True):
    """Commands `first`, `first + 1`, … of `session` (16 bytes; random, drawn by whoever opens it).

    `floor` says that the replies to all commands up to it have arrived, so that they may be forgotten. `commands` is the msgpack
    encoding of a list of commands. A session is opened by a group whose `first` is 1.
    """

    machine: int
    session: bytes
    first: int
    floor: int
    count: int
    commands: bytes


class WallOffsets(Struct, frozen=True, array_like=True):
    """Wall clock minus the log's clock, in milliseconds; see `kv.log_clock`.

    `cluster_ms` is that of the voters' majority, and converts absolute times. `voters` has the offsets of single voters, sorted by name,
    from which downtime is measured.
    """

    cluster_ms: int = 0
    voters: tuple[tuple[str, int], ...] = ()

    def of(self, voter: str) -> int:
        """The offset of `voter`; the cluster's if it has none of its own."""
        return dict(self.voters).get(voter, self.cluster_ms)


NO_OFFSETS: Final = WallOffsets()
"""The offsets of a state to which no batch has brought any."""


class Batch(Struct, frozen=True, array_like=True):
    """One entry's worth of groups.

    `format` is FORMAT_VERSION. `machine_version` is the version of the rules to apply it with. `stamp_ms` is the leader's reading
    of the log's clock, in milliseconds. From version 2 on, `offsets` replace those in the state before the commands are applied.
    """

    format: int
    machine_version: int
    stamp_ms: int
    groups: list[Group]
    offsets: WallOffsets | None = None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Batch)
_offsets_decoder = msgspec.msgpack.Decoder(WallOffsets)


def encode_batch(batch: Batch) -> bytes:
    """The bytes of `batch`, the payload of a BATCH entry."""
    if batch.offsets is None:  # the field is left out, as version 1 requires
        return _encoder.encode((batch.format, batch.machine_version, batch.stamp_ms, batch.groups))
    return _encoder.encode(batch)


def decode_batch(payload: bytes) -> Batch:
    """The batch in `payload`.

    Raises:
        msgspec.DecodeError, msgspec.ValidationError: the payload is not a batch; a committed one always is.
    """
    return _decoder.decode(payload)


def encode_offsets(offsets: WallOffsets) -> bytes:
    """The row of the state that holds `offsets`."""
    return _encoder.encode(offsets)


def decode_offsets(row: bytes | None) -> WallOffsets:
    """The offsets in a row of the state, which may be absent.

    Raises:
        StateDamaged: the row holds something else.
    """
    try:
        return NO_OFFSETS if row is None else _offsets_decoder.decode(row)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StateDamaged(
            "the clock offsets in the state are corrupt; restart the node, and another node sends it the state"
        ) from error
