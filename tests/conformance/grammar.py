"""Random requests, right and wrong, to every command that raftkv and the judge both know.

How a command is called is nobody's to write down here: the judge tells the arguments of its commands (COMMAND DOCS), and what raftkv has is
in its table. So a command that is new in raftkv joins by itself. Here is only what a sensible argument of a name or type looks like.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.command import Spec
from tests.conformance.differences import NOT_SENT, is_of_chance
from tests.kv.commands import test_against_redis as strings
from tests.kv.commands import test_hashes_and_sets_against_redis as hashes_and_sets
from tests.kv.commands import test_sorted_sets_against_redis as sorted_sets
from tests.kv.commands import test_stream_groups_against_redis as stream_groups
from tests.kv.commands import test_streams_against_redis as streams

Words = list[bytes]

KEYS: Final[dict[str, Words]] = {
    "string": [b"s1", b"s2", b"\xff\x00"],
    "bitmap": [b"s1", b"bits"],
    "hash": [b"h1", b"h2"],
    "list": [b"l1", b"l2", b""],
    "set": [b"m1", b"m2", b"m3"],
    "sorted-set": [b"z1", b"z2", b"z3", b"m1"],
    "stream": [b"x1", b"x2"],
}
"""The keys that a group of commands mostly uses."""
COUNTS: Final = [b"p1", b"p2", b"p3"]
"""Those of HyperLogLogs, which nothing else touches: Redis keeps in them what PFCOUNT has answered."""
ALL_KEYS: Final = sorted({key for keys in KEYS.values() for key in keys} | {b"nothing"})

VALUES: Final = [b"1", b"x", b"", b"-7", b"\r\n\x00", b"9223372036854775807", b"1.5", b"abcabc"]
NUMBERS: Final = [b"0", b"1", b"-1", b"2", b"-2", b"3", b"5", b"100"]
LARGE_NUMBERS: Final = [*NUMBERS, b"255", b"-129", b"9223372036854775807", b"-9223372036854775808"]
FIELDS: Final = [b"0", b"3", b"8", b"77", b"#0", b"#2", b"#-1", b"-1"]
FIELD_TYPES: Final = [b"u1", b"u4", b"i8", b"u8", b"i13", b"u63", b"i64", b"u64", b"i0"]
"""Where BITFIELD finds an integer, and how it is written."""
ENDS: Final = [*NUMBERS, b"(1", b"[m", b"-", b"+"]
LIFETIMES: Final = [b"100000000", b"200000000", b"0", b"-5"]
MOMENTS: Final = [b"9999999999999", b"3000000000000", b"1", b"-5"]
TIMEOUTS: Final = [b"0.01", b".01", b"0x1p-7"]
"""Short ones: nobody comes to end the waiting."""
WRONG_TIMEOUTS: Final = [b"x", b"", b"-1", b"nan", b"inf", b"1e400", b" 1"]
WILD: Final = [b"x", b"", b"junk", b"\r\n", b"9223372036854775807", b"9223372036854775808", b"-9223372036854775808", b"01", b" 1", b"1.5",
               b"nx", b"GET", b"count", b"withscores", b"limit", b"(1", b"[a", b"4294967296", b"nan"]  # fmt: skip

BY_NAME: Final[dict[str, Words]] = {
    "seconds": LIFETIMES,
    "milliseconds": LIFETIMES,
    "unix-time-seconds": MOMENTS,
    "unix-time-milliseconds": MOMENTS,
    "cursor": [b"0", b"0", b"0", b"0", b"x"],
    "timeout": TIMEOUTS,
    "bit": [b"0", b"1"],
    "db": [b"0", b"0", b"1"],
    "destination-db": [b"0", b"1"],
    "index": [*NUMBERS, b"-100"],
    "field": hashes_and_sets.NAMES[:6],
    "member": [*sorted_sets.MEMBERS[:5], *hashes_and_sets.NAMES[:4]],
    "score": sorted_sets.SCORES,
    "element": [b"x", b"y", b"z", b"", b"1"],
    "pivot": [b"x", b"y", b"z"],
    "pattern": [b"*", b"?1", b"[a-m]*", b"x*", b"\\"],
    "operation": [b"and", b"OR", b"xor", b"not"],
    "type": [b"string", b"list", b"zset", b"hash", b"set", b"stream"],
    "unit": [b"m", b"km"],
    **dict.fromkeys(("group", "groupname"), stream_groups.GROUPS),
    **dict.fromkeys(("consumer", "consumername"), stream_groups.CONSUMERS),
    "min-idle-time": [b"0", b"0", b"-1", b"9000000000000000"],
}
"""What arguments of some names are, where their type does not say enough."""


def _ends(commands: str, arguments: str) -> list[tuple[str, str]]:
    return [(command, argument) for command in commands.split() for argument in arguments.split()]


BY_NAME_IN: Final[dict[tuple[str, str], Words]] = {
    ("incrbyfloat", "increment"): strings.FLOATS,
    ("hincrbyfloat", "increment"): strings.FLOATS,
    ("zincrby", "increment"): sorted_sets.SCORES,
    ("setrange", "offset"): [b"0", b"1", b"5", b"-1"],
    ("setbit", "offset"): [b"0", b"7", b"8", b"77", b"-1"],
    **dict.fromkeys(_ends("bitfield bitfield_ro", "offset"), FIELDS),
    **dict.fromkeys(_ends("bitfield bitfield_ro", "encoding"), FIELD_TYPES),
    **dict.fromkeys(_ends("bitfield", "value increment"), LARGE_NUMBERS),
    ("zcount", "min"): sorted_sets.BOUNDS,
    ("zcount", "max"): sorted_sets.BOUNDS,
    **dict.fromkeys(_ends("zlexcount zrangebylex zrevrangebylex zremrangebylex", "min max"), sorted_sets.EDGES),
    **dict.fromkeys(_ends("zrangebyscore zrevrangebyscore zremrangebyscore", "min max"), sorted_sets.BOUNDS),
    **dict.fromkeys(_ends("zrange zrangestore", "min max start stop"), ENDS),
    **dict.fromkeys(_ends("xrange xrevrange", "start end"), streams.BOUNDS),
    **dict.fromkeys(_ends("xread xdel", "id"), streams.IDS),
    ("xadd", "id"): streams.NEW_IDS,
    **dict.fromkeys(_ends("xadd xtrim", "threshold"), NUMBERS),
    ("xread", "milliseconds"): [b"10"],
    ("xreadgroup", "milliseconds"): [b"10"],
    ("xreadgroup", "id"): [b">", b">", b">", b"0", b"3-1"],
    **dict.fromkeys(_ends("xack xclaim xgroup xsetid", "id last-id max_deleted_entry_id"), streams.IDS),
    **dict.fromkeys(_ends("xpending xautoclaim", "start end"), streams.BOUNDS),
}
"""The same in single commands."""
BY_TYPE: Final[dict[str, Words]] = {
    "string": VALUES,
    "integer": NUMBERS,
    "double": [b"1", b"2.5", b"-3", b"0", b"inf"],
    "unix-time": MOMENTS,
    "pattern": [b"*"],
}


class Argument(Struct, frozen=True):
    """One argument as the judge tells it."""

    name: str
    type: str
    token: bytes = b""
    flags: tuple[str, ...] = ()
    arguments: tuple[Argument, ...] = ()


def described(told: object) -> Argument:
    """An argument out of a reply to COMMAND DOCS, in RESP2."""
    fields = _fields(told)
    inner, flags, token = fields.get("arguments", []), fields.get("flags", []), fields.get("token", b"")
    if not isinstance(inner, list) or not isinstance(flags, list) or not isinstance(token, bytes):
        raise TypeError(f"no argument: {told!r}")
    name, kind = (_text(fields[key]) for key in ("name", "type"))
    return Argument(name, kind, token, tuple(map(_text, flags)), tuple(map(described, inner)))


def arguments_of(docs: object) -> dict[str, tuple[Argument, ...]]:
    """By the name of a command, its arguments, out of the reply to COMMAND DOCS. Those of a container are one of its commands with what
    that takes."""
    found = {}
    for name, told in _fields(docs).items():
        fields = _fields(told)
        arguments = fields.get("arguments", [])
        if isinstance(arguments, list):
            found[name] = tuple(map(described, arguments))
        if "subcommands" in fields:
            inner = arguments_of(fields["subcommands"])
            blocks = [
                Argument(each, "block", each.partition("|")[2].encode(), (), told) for each, told in inner.items()
            ]
            found[name] = (Argument("subcommand", "oneof", arguments=tuple(blocks)),)
    return found


def _fields(told: object) -> dict[str, object]:
    if not isinstance(told, list):
        raise TypeError(f"no map: {told!r}")
    return {_text(name): value for name, value in zip(told[::2], told[1::2], strict=True)}


def _text(told: object) -> str:
    if not isinstance(told, bytes):
        raise TypeError(f"no text: {told!r}")
    return told.decode()


class Grammar:
    """Requests to the commands of `specs`, as `arguments` tells how they are called."""

    def __init__(self, specs: Sequence[Spec], arguments: dict[str, tuple[Argument, ...]]) -> None:
        self.specs = [spec for spec in specs if spec.name not in NOT_SENT and spec.name in arguments]
        self._arguments = arguments
        self._groups: dict[str, list[Spec]] = {}
        for spec in self.specs:
            self._groups.setdefault(spec.group, []).append(spec)
        self._weights = [len(specs) ** 0.5 * _WEIGHTS.get(group, 1.0) for group, specs in self._groups.items()]

    def piece(self, rng: random.Random) -> list[Words]:
        """What a client sends in one piece: a few requests, sometimes a transaction, or a part of one."""
        requests = [self.request(rng) for _ in range(rng.choice([1, 1, 1, 2, 3, 6]))]
        shape = rng.random()
        if shape < 0.06:
            return [[b"multi"], *requests]
        if shape < 0.12:
            return [*requests, [rng.choice([b"exec", b"exec", b"EXEC", b"discard"])]]
        if shape < 0.25:
            watched = [[b"watch", *rng.choices(ALL_KEYS, k=rng.randint(1, 3))]] if rng.random() < 0.5 else []
            return [*watched, [b"multi"], *requests, [b"exec"]]
        return requests

    def request(self, rng: random.Random) -> Words:
        """A request of any kind, now and then a wrong one, or to no command at all."""
        if rng.random() < 0.01:
            return rng.choice([[b"nonsense"], [b"nonsense", b"a\r\nb", b"c"], [b""], [b"watch", rng.choice(ALL_KEYS)]])
        [specs] = rng.choices(list(self._groups.values()), self._weights)
        spec = rng.choice(specs)
        if (spec.name in _RARE and rng.random() < 0.9) or ("blocking" in spec.flags and rng.random() < 0.6):
            return self.request(rng)
        return self.request_to(rng, spec)

    def request_to(self, rng: random.Random, spec: Spec) -> Words:
        """A request to one command that Redis always answers alike, now and then a wrong one."""
        while is_of_chance(made := self._request_to(rng, spec)):
            pass
        return made

    def _request_to(self, rng: random.Random, spec: Spec) -> Words:
        name = rng.choice([spec.name, spec.name, spec.name.upper(), spec.name.capitalize()]).encode()
        words = [name, *self._all(rng, spec, self._arguments[spec.name])]
        if rng.random() < 0.08:
            words = mutated(rng, words)
        return with_short_timeout(rng, spec, words) if "blocking" in spec.flags else words

    def _all(self, rng: random.Random, spec: Spec, arguments: Sequence[Argument]) -> Words:
        words: Words = []
        counted = 0
        for position, argument in enumerate(arguments):
            if argument.name == "numkeys" and position + 1 < len(arguments):
                counted = rng.randint(1, 3)
                words.append(rng.choice([b"0", b"2", b"9", b"-1", b"x"]) if rng.random() < 0.06 else b"%d" % counted)
            elif counted:
                words += [self._key(rng, spec) for _ in range(counted)]
                counted = 0
            elif "optional" not in argument.flags or rng.random() < 0.35:
                words += self._one(rng, spec, argument)
        return words

    def _one(self, rng: random.Random, spec: Spec, argument: Argument) -> Words:
        """An argument that is there, perhaps several times."""
        times = rng.choice([1, 1, 2, 4]) if "multiple" in argument.flags else 1
        words: Words = []
        for _ in range(times):
            if argument.token and argument.type != "pure-token" and ("multiple_token" in argument.flags or not words):
                words.append(rng.choice([argument.token, argument.token.lower()]))
            words += self._inner(rng, spec, argument)
        return words

    def _inner(self, rng: random.Random, spec: Spec, argument: Argument) -> Words:
        special = BY_NAME_IN.get((spec.name, argument.name))
        if special is not None:
            return [rng.choice(special)]
        match argument.type:
            case "oneof":
                return self._one(rng, spec, rng.choice(argument.arguments))
            case "block":
                return self._all(rng, spec, argument.arguments)
            case "pure-token":
                return [rng.choice([argument.token, argument.token.lower()])]
            case "key":
                return [self._key(rng, spec)]
        return [rng.choice(BY_NAME.get(argument.name) or BY_TYPE[argument.type])]

    @staticmethod
    def _key(rng: random.Random, spec: Spec) -> bytes:
        if spec.group == "hyperloglog":
            return rng.choice(COUNTS)
        own = KEYS.get(spec.group)
        return rng.choice(ALL_KEYS if own is None or rng.random() < 0.08 else own)


_RARE: Final = ("flushall", "flushdb")
"""After them there is nothing to ask about. Those that wait are rare too: they take the time of many."""
_WEIGHTS: Final = {"connection": 0.3, "server": 0.3, "transactions": 0.2}


def mutated(rng: random.Random, words: Words) -> Words:
    """The request with one argument too few, one too many, or another one."""
    at = rng.randint(1, len(words))
    match rng.randrange(3):
        case 0:
            return [*words[: at - 1], *words[at:]] if at > 1 else words[: max(len(words) - 1, 1)]
        case 1:
            return [*words[:at], rng.choice(WILD), *words[at:]]
        case _:
            return [*words[:at], rng.choice(WILD), *words[at + 1 :]]


def with_short_timeout(rng: random.Random, spec: Spec, words: Words) -> Words:
    """A request that waits for a moment only, if at all."""
    if spec.name in ("xread", "xreadgroup"):
        at = next((at + 1 for at, word in enumerate(words) if word.lower() == b"block"), 0)
        return [*words[:at], b"10", *words[at + 1 :]] if 0 < at < len(words) else words
    at = 1 if spec.first_key == 0 else len(words) - 1
    if at < 1 or at >= len(words) or (words[at] in TIMEOUTS and rng.random() < 0.9):
        return words
    return [*words[:at], rng.choice([*TIMEOUTS, *WRONG_TIMEOUTS]), *words[at + 1 :]]
