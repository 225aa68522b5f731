"""The fast path for a session batch that holds only unconditional SETs, all with a TTL or all without.

Such a SET cannot fail and costs nothing, provided that its key is short and is either missing or holds a short string.
So a run of them needs no savepoints and no accounting. Any other SET is left to the general path, and so is one that
removes a TTL or writes chunks.

Invariant: the rows, their order and the entry's load are the same on both paths. Replicas do not all take the same one,
because a node with keyspace notifications needs the general path.
"""

import re
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from xxhash import xxh3_64_digest

from raftkv.kv.commands.strings import Set, SetFor, SetWith
from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.rows.encoding import EXPIRY_FIELD, HEADER, HEADER_BYTES, MAX_MS, STRING, VALUE_FORMAT
from raftkv.kv.state.keyspace import SHORT_KEY_BYTES, Changes

PLAIN: Final = frozenset((Set,))
_EXPIRING: Final = frozenset((SetFor, SetWith))
_ALL: Final = PLAIN | _EXPIRING

_is_short_string: Final = re.compile(
    rb"\x%02x.{%d,%d}" % (STRING, HEADER_BYTES - 1, LONG_BYTES - 1), re.DOTALL
).fullmatch
"""Tests a value row. A pattern lets `all` check a whole run without a Python loop."""
_is_short_string_without_ttl: Final = re.compile(
    rb"\x%02x.{%d}\x00{8}.{0,%d}" % (STRING, EXPIRY_FIELD.start - 1, LONG_BYTES - HEADER_BYTES), re.DOTALL
).fullmatch

MIN_READING_RUN: Final = 4
"""The shortest run for which the fast path reads rows. The row that stops it is read again by the general path, and may
be long, which shorter runs would not make up for."""

_key: Final = attrgetter("key")
_value: Final = attrgetter("value")
_ttl_ms: Final = attrgetter("ttl_ms")


def apply_run(commands: Sequence[Any], kinds: AbstractSet[type], changes: Changes) -> int:
    """Apply as many leading `commands` as the fast path can, and return how many. Each has the reply OK.

    `kinds` is the set of their types.
    """
    if changes.observer is not None:
        return 0
    if changes.is_sharded and not (kinds <= _ALL and changes.serves(map(_key, commands))):
        return 0
    if kinds == PLAIN:
        if max(map(len, map(_value, commands))) > changes.chunking.threshold_bytes:
            return 0
        values, header = changes.space.values, HEADER.pack(STRING, VALUE_FORMAT, changes.index, 0)
        rows = {values + xxh3_64_digest(each.key) + each.key: header + each.value for each in commands}
        if (changes.collections or changes.may_have_ttls) and not _displaces_nothing(commands, rows, changes):
            return 0
        changes.rows.update(rows)
        count = len(commands)
    elif kinds and kinds <= _EXPIRING and len(commands) >= MIN_READING_RUN and _reads_are_free(commands, changes):
        count = _apply_expiring(commands, changes)
    else:
        return 0
    changes.mark()
    return count


def _reads_are_free(commands: Sequence[Set | SetFor | SetWith], changes: Changes) -> bool:
    """Return whether `commands` can read short stored strings and one another's values without charge or refusal."""
    changes.budget.begin_command()
    return (
        not (changes.budget.steps or changes.cleared)
        and max(map(len, map(_key, commands))) <= SHORT_KEY_BYTES
        and max(map(len, map(_value, commands))) <= min(LONG_BYTES - HEADER_BYTES, changes.chunking.threshold_bytes)
    )


def _displaces_nothing(commands: Sequence[Set], rows: dict[bytes, bytes], changes: Changes) -> bool:
    """Return whether `rows`, which `commands` write, replace only short strings without a TTL. Stop at any other."""
    unknown = changes.overwrites.must_read(rows, changes.space)
    if unknown and len(commands) < MIN_READING_RUN:
        return False
    before = chain(map(changes.rows.get, rows), map(changes.stored.get, unknown))
    return _reads_are_free(commands, changes) and all(map(_is_short_string_without_ttl, filter(None, before)))


def _apply_expiring(commands: Sequence[SetFor | SetWith], changes: Changes) -> int:
    """Apply `commands` up to the first that is no plain SET with a relative TTL, and return how many were applied."""
    rows, stored, clock_ms, index = changes.rows, changes.stored.get, changes.clock_ms, changes.index
    values, expiry_key = changes.space.values, changes.space.expiry_key
    count = 0
    for command in commands:
        key, due_ms = command.key, clock_ms + command.ttl_ms
        if not clock_ms < due_ms <= MAX_MS:
            break
        if type(command) is SetWith and (command.condition or command.answer_old or command.keep_ttl):
            break
        name = values + xxh3_64_digest(key) + key
        before = rows[name] if name in rows else stored(name)
        if before is None:
            before_ms = 0
        elif _is_short_string(before):
            before_ms = HEADER.unpack_from(before)[3]
        else:
            break
        rows[name] = HEADER.pack(STRING, VALUE_FORMAT, index, due_ms) + command.value
        if before_ms != due_ms:
            if before_ms and before_ms >= clock_ms:  # the index row of an expired value stays until it is swept
                rows[expiry_key(before_ms, key)] = None
            rows[expiry_key(due_ms, key)] = b""
        count += 1
    if count:
        changes.note_due(clock_ms + min(map(_ttl_ms, commands[:count])))
    return count
