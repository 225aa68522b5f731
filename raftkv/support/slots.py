"""Redis Cluster's hash slots, as both nodes and clients compute them."""

from binascii import crc_hqx
from typing import Final

SLOTS: Final = 16384

HOME: Final = "home"
"""The name of the first group."""

FILE_KEYS: Final = b"raftfs:"
"""The prefix of the file system's keys."""

# Every access computes a slot. A slice and a search for an integer are much faster than `startswith` and `find`.
_PREFIX_BYTES: Final = len(FILE_KEYS)
_BRACE: Final = ord("{")


def slot_of(key: bytes) -> int:
    """Return the Redis Cluster slot of `key`. A non-empty hash tag, between the first { and the next }, replaces the
    key."""
    start = key.find(b"{")
    end = key.find(b"}", start + 1) if start >= 0 else -1
    return crc_hqx(key[start + 1 : end] if end > start + 1 else key, 0) % SLOTS


HOME_SLOT: Final = slot_of(b"{raftkv}")
"""The slot that never leaves the home group. Databases 1 to 15, coordination data and files count as this slot."""


def routing_slot(key: bytes) -> int:
    """Return the slot that decides which group holds `key` of database 0. A machine rule."""
    if key[:_PREFIX_BYTES] == FILE_KEYS:
        return HOME_SLOT
    return slot_of(key) if _BRACE in key else crc_hqx(key, 0) % SLOTS
