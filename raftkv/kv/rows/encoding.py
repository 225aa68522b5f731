"""The layout of the state in the store.

All rows share one ordered map and start with a one-byte prefix. Numbers are big-endian, so that byte order is numeric
order::

    k  xxh3_64(key) key          ->  type u8, format u8, revision u64, expiry_ms u64, value
    e  collection (12 bytes) …   ->  one element of a hash, list, set, sorted set or stream, or a chunk of a string
    d  bucket u16                ->  revision u64, …    the last deletions in this hash bucket (`kv.state.deletions`)
    x  due_ms u64, key           ->  (empty)            expiry index: the key may expire at due_ms
    y  due_ms u64, key           ->  (empty)            the hash's first field may expire at due_ms
    s  session (16 bytes)        ->  last u64, floor u64, used_ms u64
    r  session, first u64        ->  the replies to the commands first, first + 1, …
    c, q                         ->  like s and r, for the sessions of client libraries
    m  name                      ->  the machine's metadata
    n  …                         ->  like k, x and y, for the other databases (`kv.rows.databases`)
    o  …                         ->  leases, the registry and locks, in key order (`kv.coordination.rows`)

Every value with a TTL has an expiry index row with the same time, and so does every hash with expiring fields. An index
row that matches no value is stale, and is deleted by `kv.apply.index_sweep` or when its time comes.

Value rows are ordered by the hash of their key, so a SCAN cursor is a number that is valid on every node.

A collection's value holds its element count and a unique ID that prefixes its element rows. So a collection can be
renamed, emptied or deleted without visiting its elements. The rest of an element's row key depends on the type
(`kv.types`). Rows under an ID that no value refers to are unreachable. A small hash, set or sorted set has no element
rows: its elements are packed into its value.
"""

import struct
from typing import NamedTuple, NoReturn

from xxhash import xxh3_64_digest

from raftkv.errors import StateDamaged

VALUES = b"k"
VALUES_END = b"l"
DELETIONS = b"d"
EXPIRIES = b"x"
FIELD_EXPIRIES = b"y"
FIELD_EXPIRIES_END = b"z"
ELEMENTS = b"e"
ELEMENTS_END = b"f"
OTHER_SPACES = b"n"
OTHER_SPACES_END = b"o"
ORDERED = b"o"
STATE_LAYOUT = struct.Struct(">HQQQQI16s")
"""The fields of `STATE_ROW`: format, index, term, log clock, session clock, machine version, digest."""
STATE_ROW = b"mstate"
CONFIGURATION_ROW = b"mconfiguration"
UNIQUE_ID_ROW = b"mfounding"
"""The unique id (`kv.unique_id`); absent before version 3."""
COLLECTIONS_ROW = b"mcollections"
"""The number of collections; absent if there are none."""
FEEDS_ROW = b"mfeeds"
"""The number of tracked hashes (`kv.coordination.hash_feeds`); absent if there are none."""
RANKS_ROW = b"mranks"
"""The value row at which `kv.types.rank_migration` continues; absent unless it is in progress."""
SWEEP_ROW = b"msweep"
"""The state of `kv.apply.index_sweep`; absent unless it is in progress."""
SWEEP_AGAIN = b"\1"
"""As the first byte of that row, asks for a new pass over the shared expiry indexes."""
SWEPT_SPACES_ROW = b"msweepspaces"
"""The spaces whose index rows that sweep checks, as the bits of a u16; absent if it checks all, or there is no sweep."""
DEBT_ROW = b"mdebt"
"""The additional cleanup of the next entry (`kv.state.cleanup_debt`); absent if there is none."""
OFFSETS_ROW = b"moffsets"
"""The offsets between the wall clocks and the log clock (`kv.batch.WallOffsets`); absent while all are 0."""
CLEARED_ROW = b"mcleared"
"""The revision of the last FLUSHDB or FLUSHALL that deleted a key; absent if there was none."""

VALUE_FORMAT = 1
"""The format version of value rows."""

STRING = 1
HASH = 2
LIST = 3
SET = 4
SORTED_SET = 5
STREAM = 6
"""The type codes of values."""
CHUNKED_STRING = 7
"""The type code in the value row of a string that is stored in chunks (`kv.types.chunked_string`)."""

TYPE_NAMES: dict[int, str] = {
    STRING: "string",
    HASH: "hash",
    LIST: "list",
    SET: "set",
    SORTED_SET: "zset",
    STREAM: "stream",
    CHUNKED_STRING: "string",
}
"""The type names that TYPE and SCAN use."""

HEADER = struct.Struct(">BBQQ")
HEADER_BYTES = HEADER.size
EXPIRY_FIELD = slice(HEADER_BYTES - 8, HEADER_BYTES)
NO_EXPIRY = bytes(8)
"""The `EXPIRY_FIELD` of a value row without a TTL."""
HASH_BYTES = 8

_u64 = struct.Struct(">Q")

MAX_MS = 2**63 - 1
"""The largest timestamp, in milliseconds since the epoch."""


class SessionRows(NamedTuple):
    """The row prefixes of one session table."""

    sessions: bytes
    sessions_end: bytes
    replies: bytes
    replies_end: bytes


NODE_SESSIONS = SessionRows(b"s", b"t", b"r", b"s")
"""The sessions of nodes, which carry the writes of plain Redis clients."""
CLIENT_SESSIONS = SessionRows(b"c", b"d", b"q", b"r")
"""The sessions of client libraries. The table is separate, so that they can never evict a node's session."""


class Value(NamedTuple):
    """A decoded value row. `expiry_ms` is 0 if the value never expires. `chunked` marks a `STRING` whose data
    was joined from chunks."""

    type: int
    revision: int
    expiry_ms: int
    data: bytes
    chunked: bool = False


class Metadata(NamedTuple):
    """A value without its data, which has `size` bytes. For a long string, `row` may be just the header."""

    type: int
    expiry_ms: int
    size: int
    row: bytes
    chunked: bool = False


def value_key(key: bytes) -> bytes:
    """Return the row key of the value of `key`."""
    return b"k" + xxh3_64_digest(key) + key


def key_of_value(row: bytes) -> bytes:
    """Return the user key inside the row key of a value."""
    return row[1 + HASH_BYTES :]


def header(kind: int, revision: int, expiry_ms: int) -> bytes:
    """Encode the header of a value row."""
    return HEADER.pack(kind, VALUE_FORMAT, revision, expiry_ms)


def decode_value(row: bytes) -> Value:
    """Decode a value row."""
    if len(row) < HEADER_BYTES:
        raise_truncated(row)
    kind, _, revision, expiry_ms = HEADER.unpack_from(row)
    return Value(kind, revision, expiry_ms, row[HEADER_BYTES:])


def decode_header(row: bytes) -> tuple[int, int]:
    """Return (type, expiry_ms) of a value row, without copying the value."""
    if len(row) < HEADER_BYTES:
        raise_truncated(row)
    kind, _, _, expiry_ms = HEADER.unpack_from(row)
    return kind, expiry_ms


def visible_type(kind: int) -> int:
    """Return the type that clients see for the type code of a value row."""
    return STRING if kind == CHUNKED_STRING else kind


def raise_truncated(row: bytes) -> NoReturn:
    """Raise `StateDamaged` for a row that is too short. Corruption must never become a reply, since only this replica
    would give it."""
    raise StateDamaged(
        f"a row of the state is too short ({len(row)} bytes); restart the node to fetch the state from a peer"
    )


def session_key(session: bytes, table: SessionRows = NODE_SESSIONS) -> bytes:
    """Return the row key of a session."""
    return table.sessions + session


def replies_key(session: bytes, first: int, table: SessionRows = NODE_SESSIONS) -> bytes:
    """Return the row key of the stored replies of `session` that start at sequence number `first`."""
    return table.replies + session + _u64.pack(first)
