"""Generates random requests, valid and invalid, for every command that both raftkv and the reference Redis know.

The syntax comes from Redis's COMMAND DOCS and the list of commands from raftkv's table, so a new command is covered
automatically. This module only defines plausible values for each argument name and type.
"""

import random
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.command import Spec
from tests.conformance.differences import NOT_SENT, is_nondeterministic
from tests.kv.commands import collection_arguments
from tests.kv.commands import floats as strings
from tests.kv.commands import stream_arguments as streams
from tests.kv.commands import stream_group_requests as stream_groups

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
"""The keys that each command group usually uses."""
COUNTS: Final = [b"p1", b"p2", b"p3"]
"""The keys of HyperLogLogs. No other command touches them, because Redis caches PFCOUNT's result in the value."""
ALL_KEYS: Final = sorted({key for keys in KEYS.values() for key in keys} | {b"nothing"})

VALUES: Final = [b"1", b"x", b"", b"-7", b"\r\n\x00", b"9223372036854775807", b"1.5", b"abcabc"]
NUMBERS: Final = [b"0", b"1", b"-1", b"2", b"-2", b"3", b"5", b"100"]
LARGE_NUMBERS: Final = [*NUMBERS, b"255", b"-129", b"9223372036854775807", b"-9223372036854775808"]
FIELDS: Final = [b"0", b"3", b"8", b"77", b"#0", b"#2", b"#-1", b"-1"]
FIELD_TYPES: Final = [b"u1", b"u4", b"i8", b"u8", b"i13", b"u63", b"i64", b"u64", b"i0"]
"""The offsets (above) and types of BITFIELD."""
ENDS: Final = [*NUMBERS, b"(1", b"[m", b"-", b"+"]
LIFETIMES: Final = [b"100000000", b"200000000", b"0", b"-5"]
MOMENTS: Final = [b"9999999999999", b"3000000000000", b"1", b"-5"]
TIMEOUTS: Final = [b"0.01", b".01", b"0x1p-7"]
"""Timeouts are short, because no other client will unblock the request."""
WRONG_TIMEOUTS: Final = [b"x", b"", b"-1", b"nan", b"inf", b"1e400", b" 1"]
WILD: Final = [
    b"x",
    b"",
    b"junk",
    b"\r\n",
    b"9223372036854775807",
    b"9223372036854775808",
    b"-9223372036854775808",
    b"01",
    b" 1",
    b"1.5",
    b"nx",
    b"GET",
    b"count",
    b"withscores",
    b"limit",
    b"(1",
    b"[a",
    b"4294967296",
    b"nan",
]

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
    "field": collection_arguments.NAMES[:6],
    "member": [*collection_arguments.MEMBERS[:5], *collection_arguments.NAMES[:4]],
    "score": collection_arguments.SCORES,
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
"""Values for arguments whose type is not specific enough, by argument name."""


def _ends(commands: str, arguments: str) -> list[tuple[str, str]]:
    return [(command, argument) for command in commands.split() for argument in arguments.split()]


BY_NAME_IN: Final[dict[tuple[str, str], Words]] = {
    ("select", "index"): [b"0", b"0", b"1", b"15", b"16"],
    ("swapdb", "index1"): [b"0", b"1"],
    ("swapdb", "index2"): [b"0", b"1", b"15"],
    ("incrbyfloat", "increment"): strings.FLOATS,
    ("hincrbyfloat", "increment"): strings.FLOATS,
    ("zincrby", "increment"): collection_arguments.SCORES,
    ("setrange", "offset"): [b"0", b"1", b"5", b"-1"],
    ("setbit", "offset"): [b"0", b"7", b"8", b"77", b"-1"],
    **dict.fromkeys(_ends("bitfield bitfield_ro", "offset"), FIELDS),
    **dict.fromkeys(_ends("bitfield bitfield_ro", "encoding"), FIELD_TYPES),
    **dict.fromkeys(_ends("bitfield", "value increment"), LARGE_NUMBERS),
    ("zcount", "min"): collection_arguments.BOUNDS,
    ("zcount", "max"): collection_arguments.BOUNDS,
    **dict.fromkeys(
        _ends("zlexcount zrangebylex zrevrangebylex zremrangebylex", "min max"), collection_arguments.EDGES
    ),
    **dict.fromkeys(_ends("zrangebyscore zrevrangebyscore zremrangebyscore", "min max"), collection_arguments.BOUNDS),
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
"""Like `BY_NAME`, by command and argument name."""
BY_TYPE: Final[dict[str, Words]] = {
    "string": VALUES,
    "integer": NUMBERS,
    "double": [b"1", b"2.5", b"-3", b"0", b"inf"],
    "unix-time": MOMENTS,
    "pattern": [b"*"],
}


class Argument(Struct, frozen=True):
    """One argument, as COMMAND DOCS describes it."""

    name: str
    type: str
    token: bytes = b""
    flags: tuple[str, ...] = ()
    arguments: tuple[Argument, ...] = ()


def described(doc: object) -> Argument:
    """Parse one argument from a RESP2 reply to COMMAND DOCS."""
    fields = _fields(doc)
    inner, flags, token = fields.get("arguments", []), fields.get("flags", []), fields.get("token", b"")
    if not isinstance(inner, list) or not isinstance(flags, list) or not isinstance(token, bytes):
        raise TypeError(f"no argument: {doc!r}")
    name, kind = (_text(fields[key]) for key in ("name", "type"))
    return Argument(name, kind, token, tuple(map(_text, flags)), tuple(map(described, inner)))


def arguments_of(docs: object) -> dict[str, tuple[Argument, ...]]:
    """Parse the reply to COMMAND DOCS into each command's arguments. A container gets a choice among its
    subcommands."""
    found = {}
    for name, doc in _fields(docs).items():
        fields = _fields(doc)
        arguments = fields.get("arguments", [])
        if isinstance(arguments, list):
            found[name] = tuple(map(described, arguments))
        if "subcommands" in fields:
            inner = arguments_of(fields["subcommands"])
            blocks = [Argument(each, "block", each.partition("|")[2].encode(), (), doc) for each, doc in inner.items()]
            found[name] = (Argument("subcommand", "oneof", arguments=tuple(blocks)),)
    return found


def _fields(doc: object) -> dict[str, object]:
    if not isinstance(doc, list):
        raise TypeError(f"no map: {doc!r}")
    return {_text(name): value for name, value in zip(doc[::2], doc[1::2], strict=True)}


def _text(doc: object) -> str:
    if not isinstance(doc, bytes):
        raise TypeError(f"no text: {doc!r}")
    return doc.decode()


class Grammar:
    """Generates requests for the commands in `specs`, with the syntax in `arguments`."""

    def __init__(self, specs: Sequence[Spec], arguments: dict[str, tuple[Argument, ...]]) -> None:
        self.specs = [spec for spec in specs if spec.name not in NOT_SENT and spec.name in arguments]
        self._arguments = arguments
        self._groups: dict[str, list[Spec]] = {}
        for spec in self.specs:
            self._groups.setdefault(spec.group, []).append(spec)
        self._weights = [len(specs) ** 0.5 * _WEIGHTS.get(group, 1.0) for group, specs in self._groups.items()]

    def piece(self, rng: random.Random) -> list[Words]:
        """Return one pipeline: a few requests, sometimes a transaction or part of one."""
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
        """Return a request for any command; occasionally an invalid one, or an unknown command."""
        if rng.random() < 0.01:
            return rng.choice([[b"nonsense"], [b"nonsense", b"a\r\nb", b"c"], [b""], [b"watch", rng.choice(ALL_KEYS)]])
        [specs] = rng.choices(list(self._groups.values()), self._weights)
        spec = rng.choice(specs)
        if (spec.name in _RARE and rng.random() < 0.9) or ("blocking" in spec.flags and rng.random() < 0.6):
            return self.request(rng)
        return self.request_to(rng, spec)

    def request_to(self, rng: random.Random, spec: Spec) -> Words:
        """Return a request for `spec` to which Redis replies deterministically; occasionally an invalid one."""
        while is_nondeterministic(made := self._request_to(rng, spec)):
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
        """Generate one argument, repeated if it allows that."""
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
"""These are sent rarely, because they leave no data to query. So are blocking commands, which are slow."""
_WEIGHTS: Final = {"connection": 0.3, "server": 0.3, "transactions": 0.2}


def mutated(rng: random.Random, words: Words) -> Words:
    """Return the request with one argument removed, added or replaced."""
    at = rng.randint(1, len(words))
    match rng.randrange(3):
        case 0:
            return [*words[: at - 1], *words[at:]] if at > 1 else words[: max(len(words) - 1, 1)]
        case 1:
            return [*words[:at], rng.choice(WILD), *words[at:]]
        case _:
            return [*words[:at], rng.choice(WILD), *words[at + 1 :]]


def with_short_timeout(rng: random.Random, spec: Spec, words: Words) -> Words:
    """Return the request changed so that it blocks only briefly, if at all."""
    if spec.name in ("xread", "xreadgroup"):
        at = next((at + 1 for at, word in enumerate(words) if word.lower() == b"block"), 0)
        return [*words[:at], b"10", *words[at + 1 :]] if 0 < at < len(words) else words
    at = 1 if spec.first_key == 0 else len(words) - 1
    if at < 1 or at >= len(words) or (words[at] in TIMEOUTS and rng.random() < 0.9):
        return words
    return [*words[:at], rng.choice([*TIMEOUTS, *WRONG_TIMEOUTS]), *words[at + 1 :]]
