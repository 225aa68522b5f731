"""What the clients of a simulated cluster do with hashes and sets, and what must come of it, done a second time in the plainest way.

A hash is a frozen set of (field, value), a set one of its members; like every value, it is None when there is nothing in it. What another
family of commands needs is a row in `WRITES`, `READS` and `CHOICES` each.

The last argument of each write is its *tag*, which is never used twice: a value, a new member, or a name that is not there.
"""

from __future__ import annotations

import random
from typing import Final

NAMES: Final = (b"m0", b"m1", b"m2", b"m3")
KEYS: Final = 2


CHOICES: Final = (
    ("hset", b"hash", 3), ("hdel", b"hash", 1), ("hget", b"hash", 2), ("hgetall", b"hash", 2), ("sadd", b"set", 3), ("srem", b"set", 2),
    ("smembers", b"set", 2), ("del", b"hash", 1), ("del", b"set", 1), ("expire", b"hash", 1), ("expire", b"set", 1),
)  # fmt: skip
"""What clients ask for, of which keys, and how often."""


def draw(rng: random.Random, tag: bytes, ttl_ms: tuple[int, int]) -> tuple[str, list[bytes]]:
    """A request about a hash or a set: its kind and its arguments, of which the second is the key. `tag` is in it if it is a write."""
    kind, family, _ = rng.choices(CHOICES, [weight for _, _, weight in CHOICES])[0]
    key = b"%s:%d" % (family, rng.randrange(KEYS))
    name = rng.choice(NAMES)
    match kind:
        case "del":
            return kind, [b"DEL", key, tag]
        case "expire" if family == b"hash" and name in NAMES[:2]:
            return "hpexpire", [b"HPEXPIRE", key, b"%d" % rng.randint(*ttl_ms), b"FIELDS", b"1", name]
        case "expire":
            return kind, [b"PEXPIRE", key, b"%d" % rng.randint(*ttl_ms)]
        case "hget":
            return kind, [b"HGET", key, name]
        case "hgetall" | "smembers":
            return kind, [kind.upper().encode(), key]
        case _:
            return kind, [kind.upper().encode(), key, name, tag]
