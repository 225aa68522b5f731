"""The record of deleted keys, from which WATCH learns whether a missing key has existed meanwhile.

Keys share 65,536 *buckets* by their hash. A bucket's row holds the revision of its last deletion, which becomes the
revision of all its missing keys. From version 5 on, it also lists the keys that were deleted last::

    last u64, horizon u64, then for each key, newest first: the rest of its hash (6), revision u64

Invariant: a key that is not listed has no deletion after `horizon`. A row of an older version ends after `last`, which
is then its horizon too. So the rows are bounded, and need no cleanup.
"""

from typing import Final

from xxhash import xxh3_64_digest

KEYS_PER_BUCKET: Final = 16
"""A machine rule. Of a million watches, one outlives its bucket's list after about 260,000 deletions."""

_LIST_START: Final = 16
_HASH_BYTES: Final = 6
_RECORD_BYTES: Final = _HASH_BYTES + 8


def last_in_bucket(row: bytes | None) -> int:
    """Return the revision of the last deletion of any key in the bucket; 0 if there was none."""
    return int.from_bytes(row[:8]) if row else 0


def last_of_key(row: bytes | None, key: bytes) -> int:
    """Return the revision of the last deletion of `key`, or the horizon if it is not listed."""
    row = _with_horizon(row)
    at = _find(row, xxh3_64_digest(key)[-_HASH_BYTES:])
    return int.from_bytes(row[8:_LIST_START] if at < 0 else row[at + _HASH_BYTES : at + _RECORD_BYTES])


def with_deletion(row: bytes | None, key: bytes, revision: int) -> bytes:
    """Return the bucket's `row` after a deletion of `key` at `revision`."""
    hashed, number = xxh3_64_digest(key)[-_HASH_BYTES:], revision.to_bytes(8)
    if row is None:
        return number + bytes(8) + hashed + number
    row = _with_horizon(row)
    horizon, at = row[8:_LIST_START], _find(row, hashed)
    if at >= 0:  # a key is listed once, so that a queue that is often emptied does not displace the others
        others = row[_LIST_START:at] + row[at + _RECORD_BYTES :]
    elif len(row) < _LIST_START + KEYS_PER_BUCKET * _RECORD_BYTES:
        others = row[_LIST_START:]
    else:
        others, horizon = row[_LIST_START:-_RECORD_BYTES], max(horizon, row[-8:])
    return max(row[:8], number) + horizon + hashed + number + others


def _with_horizon(row: bytes | None) -> bytes:
    if row is None:
        return bytes(_LIST_START)
    return row + row if len(row) < _LIST_START else row


def _find(row: bytes, hashed: bytes) -> int:
    """Return the offset of the record that begins with `hashed`, or -1."""
    at = row.find(hashed, _LIST_START)
    while at >= 0 and (at - _LIST_START) % _RECORD_BYTES:
        at = row.find(hashed, at + 1)
    return at
