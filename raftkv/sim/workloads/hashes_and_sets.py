"""Draws client requests on hashes and sets. `sim.checkers.model_collections` models their effects.

The last argument of each write is its unique *tag*: a value, a new member, or a name that does not exist.
"""

import random
from typing import Final

from raftkv.kv.types.packed import MAX_LONG_BYTES

NAMES: Final = (b"m0", b"m1", b"m2", b"m3".ljust(MAX_LONG_BYTES, b"."))
"""The last name converts a packed collection to rows."""
KEYS: Final = 2


CHOICES: Final = (
    ("hset", b"hash", 3),
    ("hdel", b"hash", 1),
    ("hget", b"hash", 2),
    ("hgetall", b"hash", 2),
    ("sadd", b"set", 3),
    ("srem", b"set", 2),
    ("smembers", b"set", 2),
    ("del", b"hash", 1),
    ("del", b"set", 1),
    ("expire", b"hash", 1),
    ("expire", b"set", 1),
)
"""The requests to draw from: (kind, key prefix, weight)."""


def draw_combined(rng: random.Random, tag: bytes, ttl_ms: tuple[int, int]) -> tuple[str, list[bytes]]:
    """Like `draw`, for HSETEX, HGETEX and HGETDEL."""
    key, name = b"hash:%d" % rng.randrange(KEYS), rng.choice(NAMES)
    ttl = [b"PX", b"%d" % rng.randint(*ttl_ms)]
    kind = rng.choice(("hsetex", "hsetex", "hgetex", "hgetdel"))
    if kind == "hsetex":
        options = [*rng.choice(([], [], [b"FNX"], [b"FXX"])), *rng.choice((ttl, ttl, [b"KEEPTTL"], []))]
        return kind, [b"HSETEX", key, *options, b"FIELDS", b"1", name, tag]
    options = rng.choice((ttl, [b"PERSIST"], [])) if kind == "hgetex" else []
    return kind, [kind.upper().encode(), key, *options, b"FIELDS", b"2", name, tag]


def draw(rng: random.Random, tag: bytes, ttl_ms: tuple[int, int]) -> tuple[str, list[bytes]]:
    """Draw a request. Return its kind and its arguments, of which the second is the key. Writes end with `tag`."""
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
