"""Limits on the sizes of requests, values and replies, and on the elements that one command may visit.

`SizeLimits` are machine rules: a command finds those of its entry's version in `Keyspace.limits`. The limits on what a
whole transaction may cost are in `kv.limits.cost_limits`.
"""

from typing import Final

from msgspec import Struct

UNLIMITED_BYTES: Final = 1 << 62
"""Stands for no limit on a size."""

MAX_ARGUMENTS: Final = 1 << 20
"""The most arguments in one request, including the command's name."""

MAX_VALUE_BYTES: Final = 32 << 20
"""The longest argument, and the longest string that a command may build."""

MAX_NAME_BYTES: Final = 1 << 20
"""The longest key, hash field or set member. These are part of row keys, so the limit is below that for values."""

MAX_CHANNEL_BYTES: Final = 64 << 10
"""The longest name of a channel. The peer protocol of every release takes this much."""

MAX_WRITE_BYTES: Final = MAX_VALUE_BYTES + (128 << 10)
"""The largest write or transaction. It fits the longest value with a key and a field of 64 KiB each."""

MAX_LOOKUP_BYTES: Final = 256 << 20
"""The values that MGET or HMGET returns outside the log. A request can repeat a name, so the data is no bound."""

MAX_LOG_ENTRY_BYTES: Final = 80 << 20
"""The largest payload of a log entry, with the records of its scripts. The WAL and the peer protocol of every release
that knows scripts take this much."""


class SizeLimits(Struct, frozen=True, kw_only=True):
    """The limits of one machine version."""

    elements: int
    """Elements that one command in a log entry may visit."""
    list_steps: int
    """Steps that one command may spend on searching a list, and again on popping or moving its elements."""
    string_bytes: int
    """No command grows a string beyond this size."""
    name_bytes: int
    """A key, hash field or set member that comes from the state or from the payload of RESTORE."""
    member_bytes: int
    """Likewise, a member of a sorted set."""
    reply_bytes: int
    """The reply of a command that names or finds many keys or elements."""
    combined_bytes: int
    """The inputs of BITOP, each counted at the length of the longest."""
    lzf_tokens: int
    """LZF tokens in the payload of RESTORE. Text has one token per 4 to 7 bytes."""
    steps_per_member: int
    """Steps charged for removing or storing a member of a sorted set that comes from the state."""
    steps_per_field_ttl: int
    """Steps charged for changing the TTL of one hash field."""


SIZE_LIMITS: Final = SizeLimits(
    elements=1_100_000,
    list_steps=1_200_000,
    string_bytes=MAX_VALUE_BYTES,
    name_bytes=MAX_NAME_BYTES,
    member_bytes=MAX_VALUE_BYTES,
    reply_bytes=MAX_WRITE_BYTES,
    combined_bytes=4 * MAX_VALUE_BYTES,
    lzf_tokens=4_000_000,
    steps_per_member=3,
    steps_per_field_ttl=4,
)
"""The limits of the newest version. They let every command handle 250,000 elements, in about 3 seconds at most."""
