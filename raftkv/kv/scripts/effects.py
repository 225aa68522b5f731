"""The effects of an entry with scripts: what its dry run changed, so that replicas need not execute it again.

Effects are a shortcut. What an entry does is defined by executing its commands and replaying its records
(`kv.scripts.replay`), and any replica may do that instead.

Invariants:

- Taking the effects gives the same rows in the same order, and so the same digest, and the same replies as executing.
  The dry run therefore records none if it did anything that a replay would not, such as the calls of an aborted script.
- Effects are taken only by the entry that they were computed for, on the state that they were computed from. They begin
  with a hash of both.

When an entry is replayed, and why:

- The hash differs: the dry run saw another state.
- Keyspace notifications are on, a tracking client needs the order or the writers of the entry's changes, or a history
  query lists or splits the entry: they observe each command.
- The effects have more than 1 KiB for each call or 16 MiB in all, or do not fit the entry: sending them would cost more
  than the replay, as after `APPEND` to a long value.
- The disk or the quota is nearly full: the entry stays as small as it can.
- A script was aborted: its calls have used IDs and budget, which a replay does not.
- The entry flushes or swaps databases or drops replies, or a session batch is rejected: too rare to need a format.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import Struct
from xxhash import xxh3_128

from raftkv.errors import InvariantBroken, ProtocolError
from raftkv.kv.apply.deferral import count_applied
from raftkv.kv.batch import Batch, ScriptMessage, SessionBatch
from raftkv.kv.commands.sessions import SessionCommand
from raftkv.kv.commands.table import decode_applied
from raftkv.kv.replies import Reply, data_bytes, decode_replies, encode_replies
from raftkv.kv.sessions import SessionBatchReplies, SessionChanges
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.zset_bounds_cache import Bounds

MAX_EFFECT_BYTES: Final = 16 << 20
"""Decoding larger effects would hold the GIL for so long that heartbeats are late."""

_HASH_BYTES: Final = 16


class _Replies(Struct, frozen=True, array_like=True):
    """The encoded replies to one session batch, and the keys that its reads looked up and missed."""

    encoded: bytes
    lookups: int
    misses: int


class Effects(Struct, frozen=True, array_like=True):
    """What the due work and the commands of one entry did. The order of the fields is a stored format.

    The rows of the sessions are left out, because replicas derive them from `replies`. `bounds` is what the entry added
    to the `BoundsCache`, and `messages` what its scripts published. The other fields are those of `Changes`.
    """

    rows: dict[bytes, bytes | None]
    ranges: tuple[tuple[bytes, bytes], ...]
    replies: list[_Replies]
    messages: list[ScriptMessage]
    pushed: list[bytes]
    collections: int
    expired: int
    first_due_ms: int | None
    bounds: dict[bytes, Bounds]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Effects).decode


def keeps_reply(session: bytes, kept_bytes: int) -> bool:
    """The `KeepsReply` of a dry run, which needs replies only for its effects."""
    return kept_bytes < MAX_EFFECT_BYTES


def encode_effects(
    changes: Changes, results: Sequence[SessionBatchReplies], messages: list[ScriptMessage], max_bytes: int
) -> bytes | None:
    """Return the effects of a dry run, without their hash. Return None if the entry has to be executed.

    That is so if they would exceed `max_bytes`, and after the rare events that `Effects` cannot express.
    """
    if changes.cleared or changes.swapped or changes.observer is not None or changes.faults:
        return None
    if changes.drops_replies_before_ms or any(result.problem for result in results):
        return None
    rows = changes.rows
    if sum(map(len, rows)) + sum(map(len, filter(None, rows.values()))) > max_bytes:  # before copying them
        return None
    replies = [_Replies(encode_replies(result.replies), result.lookups, result.misses) for result in results]
    encoded = _encode(
        Effects(
            rows,
            changes.ranges,
            replies,
            messages,
            [*changes.pushed],
            changes.collections,
            changes.expired,
            changes.first_due_ms,
            changes.bounds.updates,
        )
    )
    return encoded if _HASH_BYTES + len(encoded) <= max_bytes else None


def with_hash(encoded: bytes, digest: bytes, term: int, batch: Batch) -> bytes:
    """Return `Batch.effects` for a dry run of `batch` in `term`, on the state with `digest`."""
    return _hash(encoded, digest, term, batch) + encoded


def _hash(encoded: bytes | memoryview, digest: bytes, term: int, batch: Batch) -> bytes:
    hashed = xxh3_128(
        _encode((digest, term, batch.machine_version, batch.stamp_ms, batch.session_batches, batch.offsets))
    )
    hashed.update(encoded)
    return hashed.digest()


def fitting_effects(batch: Batch, digest: bytes, term: int) -> tuple[Effects, list[list[Reply]]] | None:
    """Return the effects of `batch` and their decoded replies, if they fit the state with `digest` and `term`."""
    data = memoryview(batch.effects or b"")
    if data[:_HASH_BYTES] != _hash(data[_HASH_BYTES:], digest, term, batch):
        return None
    try:
        effects = _decode(data[_HASH_BYTES:])
        return effects, [decode_replies(replies.encoded) for replies in effects.replies]
    except msgspec.DecodeError, ProtocolError:
        return None


def take_rows(effects: Effects, changes: Changes) -> None:
    """Give the unused `changes` the contents that they had after the dry run."""
    changes.rows = effects.rows
    changes.drop_ranges(effects.ranges)
    changes.pushed = dict.fromkeys(effects.pushed)
    changes.collections, changes.expired = effects.collections, effects.expired
    changes.first_due_ms = effects.first_due_ms
    changes.bounds.take(effects.bounds, effects.rows)
    changes.mark()


def take_replies(
    session_batch: SessionBatch, replies: list[Reply], version: int, sessions: SessionChanges, clients: SessionChanges
) -> None:
    """Update the sessions of the nodes and of the clients, as if executing `session_batch` had given `replies`."""
    duplicates = sessions.count_duplicates(session_batch)
    commands = decode_applied(session_batch.commands, version)
    if commands is None or isinstance(duplicates, str):
        raise InvariantBroken("an entry has effects for a session batch that cannot be applied")
    new = replies[duplicates:]
    applied = count_applied(new)
    for command, reply in zip(commands[duplicates:], new[:applied], strict=False):
        if isinstance(command, SessionCommand):
            command.apply_in(clients, lambda encoded, reply=reply: reply)  # type: ignore[misc]  # called at once
    first = session_batch.first + duplicates
    sessions.applied(session_batch, first, new, sum(map(data_bytes, new)), deferred=applied < len(new))
