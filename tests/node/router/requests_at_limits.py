"""Generates requests for every read and write in the command table, with arguments at and around the limits.

The table has no grammar. So requests that parse are found by trying words: those in the source of the command's module,
and some numbers and names. Most new commands are covered without a change here.
"""

import ast
import inspect
import random
import re
from functools import cache

from raftkv.kv.algorithms.fingerprint import fingerprint
from raftkv.kv.command import MAX_KEY_BYTES, Kind
from raftkv.kv.commands.table import SPECS, parse_request
from raftkv.kv.replies import CommandError

NAMES = sorted(name for name, spec in SPECS.items() if spec.kind is not Kind.CONNECTION)

KEYS = [b"string", b"hash", b"list", b"set", b"zset", b"stream", b"missing"]
_PLAIN = [*KEYS, *[b"1"] * 8, b"0", b"2", b"100", b"-", b"+", b"left", b"right"]

_KEYWORD = re.compile(rb"[A-Za-z]{2,16}|[$*><=~]")

_BY_HAND = {
    "bzmpop": ["1 1 zset MIN", "1 2 missing zset MAX COUNT 1"],
    "raftkv.registry.txn": ["IF string VERSION = 1 THEN PUT a b 0 ELSE DELETE a b", "THEN RANGE a b THEN DELETE a b"],
    "raftkv.task.delete": ["1 done", "1 queued"],
    "raftkv.exec": ["1 string 1 3 SET a b"],
    "raftkv.expect": [f"string {fingerprint(b'1').decode()} GET", f"hash {'0' * 64} HMGET 1 set"],
    "raftkv.import": ["1 string 1 3 SET a b"],
    "raftkv.once": ["cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd 1 0 SET a b"],
    "raftkv.session": ["cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd"],
    "eval": ["return(ARGV) 1 string a"],
    "eval_ro": ["return(KEYS) 1 string a"],
    "evalsha": ["0123456789012345678901234567890123456789 1 string a"],
    "fcall": ["f 1 string a"],
    "fcall_ro": ["f 1 string a"],
    "evalsha_ro": ["0123456789012345678901234567890123456789 1 string a"],
}
"""The arguments of the commands that trying words does not find."""

_NUMBERS = [
    b"%d" % (sign * (base + step))
    for base in (0, 1_000, 10_000, 1 << 31, 1 << 32, 1 << 53, 1 << 63, 1 << 64)
    for step in (-1, 0, 1)
    for sign in (1, -1)
] + [b"inf", b"-inf", b"nan", b"1e308", b"1e-320", b"%d-%d" % ((1 << 64) - 1, (1 << 64) - 1), b"9" * 5_000]

_LENGTHS = [limit + step for limit in (0, 200, 256, 1 << 10, 4 << 10, 16 << 10, MAX_KEY_BYTES) for step in (0, 1)]
"""Around the limits of names, keys and values that are below the scaled size of a request."""


@cache
def _keywords(module):
    """Return the words among the constants in the source of `module`."""
    constants = [node.value for node in ast.walk(ast.parse(inspect.getsource(module))) if type(node) is ast.Constant]
    return sorted({word for word in constants if type(word) is bytes and _KEYWORD.fullmatch(word)})


def _parses(request):
    try:
        parse_request(request)
    except CommandError:
        return False
    return True


@cache
def forms_of(name):
    """Return some requests of the command `name` that parse, with different options."""
    if name in _BY_HAND:
        return [[name.encode(), *line.encode().split()] for line in _BY_HAND[name]]
    spec, rng, parse = SPECS[name], random.Random(name), SPECS[name].parse
    keywords = [one.name.encode() for one in spec.subcommands]
    keywords += _keywords(inspect.getmodule(getattr(parse, "func", parse)))
    found = {}
    for attempt in range(20_000):
        count = abs(spec.arity) - 1 + (rng.choice((0, 0, 1, 1, 2, 2, 3, 4)) if spec.arity < 0 else 0)
        words = [rng.choice(keywords if keywords and rng.random() < 0.3 else _PLAIN) for _ in range(count)]
        if found and attempt % 2 and spec.arity < 0:  # add an option to a known form
            words = [*rng.choice(list(found.values()))[1:], *words[:2]][:12]
        if _parses(request := [name.encode(), *words]):
            found[tuple(word in keywords and word for word in words)] = request
        if found and attempt > 150:
            break
    return list(found.values())


def size_of(request):
    return sum(map(len, request))


def at_limits(name, rng, max_bytes, max_arguments):
    """Return a request of the command `name` in which something is extreme. It need not be valid."""
    spec = SPECS[name]
    request = list(rng.choice(forms_of(name) or [[name.encode(), *[b"1"] * (abs(spec.arity) - 1)]]))
    if spec.first_key and rng.random() < 0.7:
        request[spec.first_key] = b"zset" if spec.group == "sorted-set" else spec.group.encode()
    if len(request) == 1:
        return request
    place = rng.randrange(1, len(request))
    filler = rng.choice((b"x", b"x", b"\xff", b"1", b"*"))
    match rng.choice(("number", "number", "length", "length", "bytes", "arguments", "nothing")):
        case "number":
            numeric = [at for at, word in enumerate(request) if word.isdigit()]
            request[rng.choice(numeric or [place])] = rng.choice(_NUMBERS)
        case "length":
            request[place] = filler * rng.choice(_LENGTHS)
        case "bytes":
            request[place] += filler * (max_bytes - size_of(request) + rng.choice((-200, -40, -1, 0, 1)))
        case "arguments":
            tail = request[-rng.randint(1, min(3, len(request) - 1)) :]
            request += tail * ((max_arguments - len(request) - rng.choice((0, 10))) // len(tail))
    return request
