"""Where a reply of raftkv need not be the bytes that Redis answers, and what is the same about it then. All of it is in the tables below.

Whatever is not in a table is compared byte for byte, and so are errors, always.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from raftkv.kv.commands.table import find_spec
from raftkv.kv.encoding import HASH, SET, SORTED_SET
from raftkv.kv.rdb.format import Content, decode_dump
from raftkv.kv.rdb.stream_format import RDB_TYPES, StreamContent, decode_stream_dump
from tests.conformance.wire import Wire
from tests.kv.commands.test_against_redis import near

Request = Sequence[bytes]
Rule = Callable[[Wire, Wire], bool]
"""Whether the reply of Redis and that of raftkv, neither of which is an error, agree."""


def _within(tolerance: int) -> Rule:
    """Times that differ by what passes between two requests; what is no time (-1, -2) is the same."""

    def agree(expected: Wire, got: Wire) -> bool:
        one, other = int(expected.data), int(got.data)
        return expected.kind == got.kind and (one == other if one < 0 else other >= 0 and abs(one - other) <= tolerance)

    return agree


def _in_any_order(expected: Wire, got: Wire) -> bool:
    return expected.kind == got.kind and sorted(item.raw for item in expected.items) == sorted(
        item.raw for item in got.items
    )


def _pairs_in_any_order(expected: Wire, got: Wire) -> bool:
    return expected.kind == got.kind and sorted(expected.pairs) == sorted(got.pairs)


def _of_the_same_shape(expected: Wire, got: Wire) -> bool:
    """Random, so that only the kind and the number of parts are certain."""
    sizes = [len(one.items) for one in (expected, got)]
    kinds = [{item.kind for item in one.items} for one in (expected, got)]
    nils = [one.raw == b"$-1\r\n" for one in (expected, got)]
    return expected.kind == got.kind and sizes[0] == sizes[1] and kinds[0] == kinds[1] and nils[0] == nils[1]


def _scanned(expected: Wire, got: Wire) -> bool:
    """Redis returns a small collection whole, whatever COUNT says. When both are through, both have found the same."""
    (cursor, found), (our_cursor, our_found) = expected.items, got.items
    through = cursor.data == our_cursor.data == b"0"
    return not through or sorted(item.raw for item in found.items) == sorted(item.raw for item in our_found.items)


def _idle_as_long(expected: Wire, got: Wire) -> bool:
    """What is told of consumer groups. Times are beside their names, or in front of how often an entry was delivered."""
    if expected.kind != got.kind or len(expected.items) != len(got.items):
        return False
    if not expected.items:
        return expected.raw == got.raw
    delivered = len(expected.items) > 2 and b"-" in expected.items[0].data and expected.items[-2].kind == b":"
    times = {len(expected.items) - 2} if delivered else set()
    times |= {at + 1 for at, item in enumerate(expected.items) if item.data in (b"idle", b"seen-time")}
    parts = enumerate(zip(expected.items, got.items, strict=True))
    return all(_within(5000)(*each) if at in times else _idle_as_long(*each) for at, each in parts)


def _nearly(expected: Wire, got: Wire) -> bool:
    """Redis adds with 64 binary digits."""
    return expected.kind == got.kind and near(expected.data, got.data)


def _the_same_value(expected: Wire, got: Wire) -> bool:
    """Redis dumps short values in forms of its own, and elements in any order. Of consumers, the time is told."""
    if expected.data[:1] in RDB_TYPES:
        streams = [decode_stream_dump(side.data, 1 << 20, 1 << 10) for side in (expected, got)]
        return len({repr(_without_times(each)) for each in streams}) == 1
    one, other = (decode_dump(side.data, 1 << 20, 1 << 10) for side in (expected, got))
    return _elements(one) == _elements(other)


def _without_times(content: StreamContent) -> StreamContent:
    groups = []
    for group in content.groups:
        pending = {place: replace(each, ms=0) for place, each in group.pending.items()}
        groups.append(replace(group, pending=pending, members=[replace(each, seen_ms=0) for each in group.members]))
    return replace(content, groups=groups)


def _elements(content: Content) -> object:
    """What is in a value, with its type."""
    elements = content.elements
    if content.kind == HASH:
        return content.kind, sorted(zip(elements[::2], elements[1::2], strict=True))
    if content.kind == SORTED_SET:
        return content.kind, sorted(zip(elements, content.scores, strict=True))
    return content.kind, sorted(elements) if content.kind == SET else elements


RULES: Final[dict[str, Rule]] = {
    "dump": _the_same_value,
    **dict.fromkeys(("ttl", "expiretime"), _within(5)),
    **dict.fromkeys(("pttl", "pexpiretime"), _within(5000)),
    **dict.fromkeys(("keys", "smembers", "hkeys", "hvals", "sinter", "sunion", "sdiff"), _in_any_order),
    "hgetall": _pairs_in_any_order,
    **dict.fromkeys(("randomkey", "srandmember", "hrandfield", "zrandmember", "spop"), _of_the_same_shape),
    **dict.fromkeys(("xinfo", "xpending"), _idle_as_long),
    **dict.fromkeys(("scan", "hscan", "sscan", "zscan"), _scanned),
    **dict.fromkeys(("incrbyfloat", "hincrbyfloat"), _nearly),
}
"""Commands whose replies depend on the time, on chance, or on an order that is nobody's."""

CORRECTED: Final = ("spop", "incrbyfloat", "hincrbyfloat")
"""Writes that chance or digits are in: sent alone and never inside of MULTI, so that Redis can be made to have done what raftkv did."""

_NO_COUNT: Final = b"-ERR the number of keys cannot be told inside of a transaction\r\n"
_NO_VISIT: Final = b"-ERR the keys cannot be visited inside of a transaction\r\n"
IN_TRANSACTIONS: Final = {"dbsize": _NO_COUNT, "keys": _NO_VISIT, "scan": _NO_VISIT, "randomkey": _NO_VISIT}
"""What raftkv answers there instead of visiting all keys while an entry of the log is applied."""

COUNTS_AS_CHANGE: Final = ("flushall", "flushdb")
"""In raftkv they change also those keys that were not there, for whoever watches them: not sent while somebody watches."""

_OF_THE_NODE: Final = (
    "tells of the node, or changes what it does: tests/router/commands/test_dispatch_against_redis.py compares it"
)
_MESSAGES: Final = "other connections are told, and the count is of one node: tests/router/test_two_clients_against_redis.py compares it"
_SCRIPTS: Final = "few are known: tests/router/commands/test_transactions_against_redis.py and tests/kv/commands/test_known_scripts_against_redis.py"


def _each(*names: str, reason: str) -> dict[str, str]:
    return dict.fromkeys(" ".join(names).split(), reason)


NOT_SENT: Final[dict[str, str]] = {
    **_each(
        "acl auth bgrewriteaof bgsave client cluster command config debug function hello info lastsave latency memory module object",
        "monitor readonly readwrite replicaof role save shutdown slaveof slowlog time wait",
        reason=_OF_THE_NODE,
    ),
    **_each(
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
        reason=_MESSAGES,
    ),
    **_each("eval evalsha script", reason=_SCRIPTS),
    **_each("delex digest", reason="newer than the Redis that judges: tests/kv/commands/test_strings.py"),
    **_each(
        "hexpire hexpireat hexpiretime hpersist hpexpire hpexpireat hpexpiretime hpttl httl",
        reason="newer than the Redis that judges: tests/kv/commands/test_field_expiry.py",
    ),
    **_each(
        "raftkv.ack raftkv.change raftkv.exec raftkv.index raftkv.once raftkv.read raftkv.revisions raftkv.session raftkv.status"
        " raftkv.transfer",
        reason="Redis has none",
    ),
    **_each("quit reset", reason="ends what the comparison follows: tests/router/commands/test_dispatch.py"),
}
"""Commands that no sequence has, and who looks at them instead."""


def is_of_chance(request: Request) -> bool:
    """Whether what a request tells or leaves behind is a matter of Redis's own clock, hash seed or leisure, or a text for people."""
    words = [word.lower() for word in request[1:]]
    after = dict(itertools.pairwise(words))
    match name_of(request):
        case "xadd" | "xtrim":  # `*` is the time, and by `~` as much is cut as is convenient
            return b"*" in words or b"~" in words
        case "xgroup" | "xinfo":
            return words[:1] == [b"help"]
        case "scan" | "hscan" | "sscan" | "zscan" as name:  # a cursor that nobody was given is anywhere
            return any(word != b"0" and word.lstrip(b"+-").isdigit() for word in words[name != "scan" :][:1])
        case "sort" | "sort_ro":  # elements of a set that weigh the same come in any order
            return b"by" in after
        case "bitfield":  # what is too far below a field overflows in C, and Redis then takes it for too large
            return b"sat" in words and b"-9223372036854775808" in words
        case "set":  # what begins too late is counted by DBSIZE until somebody comes upon it
            return b"1" in (after.get(b"exat"), after.get(b"pxat"))
    return False


def name_of(request: Request) -> str:
    """The name of a command, as the tables have it; what is no command has none."""
    spec = find_spec(request[0]) if request else None
    return "" if spec is None else spec.name


def agree(request: Request, expected: Wire, got: Wire, *, inside: bool = False) -> bool:
    """Whether the reply of Redis to `request`, `inside` of a transaction or not, and raftkv's are the same as far as they must be."""
    name = name_of(request)
    if inside and name in IN_TRANSACTIONS and not expected.is_error:
        return got.raw == IN_TRANSACTIONS[name]
    if (
        expected.is_error and got.is_error
    ):  # those of writes are part of the state, which is text: what is none is marked so
        return expected.raw.decode(errors="replace") == got.raw.decode(errors="replace")
    rule = RULES.get(name)
    if rule is None or expected.is_error or got.is_error or expected.raw == got.raw:
        return expected.raw == got.raw
    return rule(expected, got)


def corrections(request: Request, expected: Wire, got: Wire) -> list[list[bytes]]:
    """What makes Redis have done what raftkv did with one of `CORRECTED`."""
    if got.is_error or expected.raw == got.raw:
        return []
    match name_of(request):
        case "spop":
            theirs = [item.data for item in expected.items or (expected,)]
            ours = [item.data for item in got.items or (got,)]
            return (
                [[b"sadd", request[1], *theirs], [b"srem", request[1], *ours]] if sorted(theirs) != sorted(ours) else []
            )
        case "incrbyfloat":
            return [[b"set", request[1], got.data, b"keepttl"]]
        case _:
            return [[b"hset", *request[1:3], got.data]]
