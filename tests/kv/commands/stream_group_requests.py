"""Random requests for consumer groups."""

import random

from tests.kv.commands.stream_arguments import (
    BOUNDS,
    IDS,
    NUMBERS,
    WRONG_BOUNDS,
    WRONG_IDS,
    WRONG_NUMBERS,
    some,
)

Words = list[bytes]

KEYS = [b"a", b"b", b"text", b"none"]
WEIGHTS_OF_KEYS = [60, 30, 2, 3]
GROUPS = [b"g", b"g", b"g", b"h", b"", b"none"]
CONSUMERS = [b"c", b"d", b"e", b""]
NEW_IDS = [b"0-*", b"3-*", b"5-*", b"7-*", b"9-*", b"11-*", b"20-*"]
HIGH_IDS = [*IDS, b"20-0", b"20-5", b"30"]
SHORT = [b"0", b"0", b"0", b"-1"]
LONG = [*SHORT, b"3600000", b"9223372036854775807"]
"""Least idle times, which everything has reached, or nothing."""


def key_of(rng: random.Random) -> bytes:
    """A key, mostly of a stream."""
    return rng.choices(KEYS, WEIGHTS_OF_KEYS)[0]


def container(rng: random.Random, key: bytes, group: bytes) -> Words:
    """A request to XGROUP."""
    read = [b"entriesread", some(rng, [b"-1", *NUMBERS], WRONG_NUMBERS, 0.2)] if rng.random() < 0.2 else []
    after = some(rng, [*HIGH_IDS, b"$", b"0", b"0"], [*WRONG_IDS, b"-", b"+"])
    consumer = rng.choice(CONSUMERS)
    match rng.choices(range(6), [40, 12, 5, 12, 12, 3])[0]:
        case 0:
            return [b"xgroup", b"create", key, group, after, *[b"mkstream"] * rng.choice([0, 0, 1, 1, 2, 3]), *read]
        case 1:
            return [b"xgroup", b"SetID", key, group, after, *read * rng.choice([1, 1, 2])]
        case 2:
            return [b"xgroup", b"destroy", key, group]
        case 3:
            return [b"xgroup", b"createconsumer", key, group, consumer]
        case 4:
            return [b"xgroup", b"delconsumer", key, group, consumer]
        case _:
            name = rng.choice([b"create", b"nonsense", b"help", b"setid", b"destroy"])
            return [b"xgroup", name, *rng.choices([key, b"junk"], k=rng.randint(0, 6))]


def reading(rng: random.Random, key: bytes, group: bytes) -> Words:
    """A request of a consumer for entries."""
    keys = [key, *[key_of(rng) for _ in range(rng.choice([0, 0, 0, 1, 2]))]]
    after = [some(rng, [*HIGH_IDS, b"0", b"0", *[b">"] * 15], WRONG_IDS, 0.03) for _ in keys]
    options = [b"count", some(rng, NUMBERS, WRONG_NUMBERS)] if rng.random() < 0.6 else []
    options += [b"noack"] if rng.random() < 0.15 else []
    if rng.random() < 0.03:
        options += rng.choice([[b"junk"], [b"block", b"x"], [b"block", b"-1"], [b"count"], [b"block"], [b"group"]])
    member = [b"group", group, rng.choice(CONSUMERS)] if rng.random() < 0.99 else []
    made = [b"xreadgroup", *member, *options, b"Streams", *keys, *after]
    return made[: -1 if rng.random() < 0.03 else None]


def claiming(rng: random.Random, key: bytes, group: bytes) -> Words:
    """XCLAIM or XAUTOCLAIM."""
    idle = some(rng, LONG, WRONG_NUMBERS[:2])
    if rng.random() < 0.5:
        options = [b"count", some(rng, NUMBERS[1:], [*WRONG_NUMBERS, b"0"])] if rng.random() < 0.5 else []
        options += [b"justid"] if rng.random() < 0.3 else []
        return [b"xautoclaim", key, group, rng.choice(CONSUMERS), idle, some(rng, BOUNDS, WRONG_BOUNDS), *options]
    ids = [some(rng, HIGH_IDS, WRONG_IDS, 0.02) for _ in range(rng.randint(1, 5))]
    options = []
    for option in rng.sample(
        [b"idle", b"time", b"retrycount", b"force", b"justid", b"lastid", b"junk"], k=rng.choice([0, 0, 1, 1, 2, 3])
    ):
        if option == b"junk" and rng.random() < 0.8:
            continue
        options.append(option)
        if option in (b"idle", b"time", b"retrycount"):
            options.append(some(rng, [b"0", b"5", b"3", b"-1", b"-7"], [b"x", b""]))
        elif option == b"lastid":
            options.append(some(rng, HIGH_IDS, WRONG_IDS))
    return [b"xclaim", key, group, rng.choice(CONSUMERS), idle, *ids, *options]


def looking(rng: random.Random, key: bytes, group: bytes) -> Words:
    """A request that tells of a group."""
    match rng.randrange(6):
        case 0:
            return [b"xpending", key, group]
        case 1:
            idle = [b"idle", some(rng, LONG, WRONG_NUMBERS)] if rng.random() < 0.3 else []
            consumer = [rng.choice(CONSUMERS)] if rng.random() < 0.4 else []
            ends = [some(rng, BOUNDS, WRONG_BOUNDS) for _ in range(2)] if rng.random() < 0.5 else [b"-", b"+"]
            return [b"xpending", key, group, *idle, *ends, some(rng, NUMBERS, WRONG_NUMBERS), *consumer]
        case 2:
            return [b"xinfo", b"stream", key]
        case 3:
            full = rng.choice(
                [[b"full"], [b"FULL", b"count", some(rng, NUMBERS, WRONG_NUMBERS)], [b"full", b"x"], [b"x"]]
            )
            return [b"xinfo", b"stream", key, *full]
        case 4:
            return [b"xinfo", b"groups", key]
        case _:
            return [b"xinfo", b"consumers", key, group]


def request(rng: random.Random) -> Words:
    """A request of any kind, now and then a wrong one."""
    key, group = key_of(rng), rng.choice(GROUPS)
    match rng.choices(range(9), [12, 25, 10, 12, 22, 20, 5, 2, 2])[0]:
        case 0:
            made = container(rng, key, group)
        case 1:
            made = reading(rng, key, group)
        case 2:
            made = [b"xack", key, group, *[some(rng, HIGH_IDS, WRONG_IDS, 0.02) for _ in range(rng.randint(1, 4))]]
        case 3:
            made = claiming(rng, key, group)
        case 4:
            made = looking(rng, key, group)
        case 5:
            made = [b"xadd", key, rng.choice(NEW_IDS), b"f", b"v"]
        case 6:
            made = rng.choice([[b"xdel", key, rng.choice(HIGH_IDS)], [b"xtrim", key, b"maxlen", rng.choice(NUMBERS)]])
        case 7:
            options = [b"entriesadded", some(rng, [b"0", b"10", b"100"], WRONG_NUMBERS)] if rng.random() < 0.4 else []
            options += [b"maxdeletedid", some(rng, HIGH_IDS, WRONG_IDS)] if rng.random() < 0.3 else []
            made = [b"xsetid", key, some(rng, HIGH_IDS, WRONG_IDS), *options]
        case _:
            changed = rng.choice(
                [[b"rename", key, b"a"], [b"del", key], [b"copy", key, b"b", b"replace"], [b"copy", key, b"a"]]
            )
            made = changed if key in (b"a", b"b") else [b"xlen", key]
    if rng.random() < 0.01:
        made.append(b"extra")
    if rng.random() < 0.01:
        made.pop()
    return made
