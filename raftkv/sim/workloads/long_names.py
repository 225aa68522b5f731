"""Commands on a key and on members that are longer than version 4 allows, and that `kv.types.long_members` stores.

The threshold is a machine rule, so the names have their real length. There are few of them, to keep the state small.
"""

import random
from typing import Final

from raftkv.kv.types.long_members import HEAD_BYTES

_HEAD: Final = b"." * HEAD_BYTES
_KEY: Final = b"key:" + _HEAD
_SORTED_SET: Final = b"sorted set:long"


def draw(rng: random.Random, tag: bytes) -> tuple[str, list[bytes]]:
    """Return the kind and the arguments of a command. Members have the same head, and often the same score."""
    member = _HEAD + rng.choice((b"a", b"b"))
    return rng.choices(
        [
            ("set", [b"SET", _KEY, tag]),
            ("get", [b"GET", _KEY]),
            ("del", [b"DEL", _KEY, tag]),
            ("zadd", [b"ZADD", _SORTED_SET, rng.choice((b"0", b"0", b"1")), member, b"0", tag]),
            ("zrem", [b"ZREM", _SORTED_SET, member, tag]),
            ("get", [b"ZRANGE", _SORTED_SET, b"0", b"-1", b"WITHSCORES"]),
            ("del", [b"DEL", _SORTED_SET, tag]),
        ],
        [1, 1, 1, 4, 2, 4, 1],
    )[0]
