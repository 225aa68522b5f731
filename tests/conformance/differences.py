"""The allowed differences between the replies of raftkv and Redis, and how such replies are compared instead.

Any reply that the tables below do not mention is compared byte for byte. So is every error.
"""

import itertools
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from raftkv.kv.commands.table import SPECS, find_spec
from raftkv.kv.rdb.format import Content, decode_dump
from raftkv.kv.rdb.stream_format import RDB_TYPES, StreamContent, decode_stream_dump
from raftkv.kv.rows.encoding import HASH, SET, SORTED_SET
from tests.conformance.wire import Wire
from tests.kv.commands.floats import near

Request = Sequence[bytes]
Rule = Callable[[Wire, Wire], bool]
"""Decides whether Redis's reply and raftkv's reply agree. Neither is an error."""


def _within(tolerance: int) -> Rule:
    """Compare times within `tolerance`, which covers the delay between the two requests. -1 and -2 must
    match exactly."""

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
    """Compare random replies by their types and lengths only."""
    sizes = [len(one.items) for one in (expected, got)]
    kinds = [{item.kind for item in one.items} for one in (expected, got)]
    nils = [one.raw == b"$-1\r\n" for one in (expected, got)]
    return expected.kind == got.kind and sizes[0] == sizes[1] and kinds[0] == kinds[1] and nils[0] == nils[1]


def _scanned(expected: Wire, got: Wire) -> bool:
    """Compare scan results only if both scans are complete: Redis returns a small collection whole, whatever COUNT
    says."""
    (cursor, found), (our_cursor, our_found) = expected.items, got.items
    complete = cursor.data == our_cursor.data == b"0"
    return not complete or sorted(item.raw for item in found.items) == sorted(item.raw for item in our_found.items)


def _same_but_for_times(expected: Wire, got: Wire) -> bool:
    """Compare consumer group reports, with a tolerance for times. A time follows its label, or precedes a delivery
    count."""
    if expected.kind != got.kind or len(expected.items) != len(got.items):
        return False
    if not expected.items:
        return expected.raw == got.raw
    delivered = len(expected.items) > 2 and b"-" in expected.items[0].data and expected.items[-2].kind == b":"
    times = {len(expected.items) - 2} if delivered else set()
    times |= {at + 1 for at, item in enumerate(expected.items) if item.data in (b"idle", b"seen-time")}
    parts = enumerate(zip(expected.items, got.items, strict=True))
    return all(_within(5000)(*each) if at in times else _same_but_for_times(*each) for at, each in parts)


def _nearly(expected: Wire, got: Wire) -> bool:
    """Compare sums approximately, because Redis adds with a 64-bit mantissa."""
    return expected.kind == got.kind and near(expected.data, got.data)


def _the_same_value(expected: Wire, got: Wire) -> bool:
    """Compare DUMP payloads by content. Redis packs small values, orders elements freely, and includes consumers'
    times."""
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
    """Return a value's type and its elements, in a canonical order."""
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
    **dict.fromkeys(("xinfo", "xpending"), _same_but_for_times),
    **dict.fromkeys(("scan", "hscan", "sscan", "zscan"), _scanned),
    **dict.fromkeys(("incrbyfloat", "hincrbyfloat"), _nearly),
}
"""Rules for the commands whose replies depend on the time, on randomness or on an unspecified order."""

CORRECTED: Final = ("spop", "incrbyfloat", "hincrbyfloat")
"""Writes with random or rounded results. They are sent singly and outside MULTI, so that Redis can be corrected to
match."""

COUNTS_AS_CHANGE: Final = ("flushall", "flushdb", "swapdb")
"""In raftkv these also trigger WATCH for missing keys, so they are not sent while any client is watching."""

_OF_THE_NODE: Final = (
    "reports on the node or configures it: tests/node/router/commands/test_dispatch_against_redis.py compares it"
)
_MESSAGES: Final = (
    "pushes to other connections, and counts per node: tests/node/router/test_two_clients_against_redis.py compares it"
)
_SCRIPTS: Final = "random arguments are not Lua: tests/server/lua/test_against_redis.py"


def _each(*names: str, reason: str) -> dict[str, str]:
    return dict.fromkeys(" ".join(names).split(), reason)


NOT_SENT: Final[dict[str, str]] = {
    **_each(
        "acl auth bgrewriteaof bgsave client cluster command config debug function hello info lastsave",
        "latency memory module object",
        "asking monitor readonly readwrite replicaof role save sentinel shutdown slaveof slowlog time wait",
        reason=_OF_THE_NODE,
    ),
    **_each(
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
        reason=_MESSAGES,
    ),
    **_each("eval eval_ro evalsha evalsha_ro fcall fcall_ro script", reason=_SCRIPTS),
    **_each(
        *(name for name, spec in SPECS.items() if spec.group == "geo"),
        reason="random arguments are not positions: tests/kv/commands/test_geo_against_redis.py",
    ),
    **_each(
        "hgetdel hgetex hsetex msetex", reason="newer than the reference Redis: tests/conformance/test_newer_servers.py"
    ),
    **_each("delex digest", reason="newer than the reference Redis: tests/kv/commands/test_strings.py"),
    **_each(
        "hexpire hexpireat hexpiretime hpersist hpexpire hpexpireat hpexpiretime hpttl httl",
        reason="newer than the reference Redis: tests/kv/commands/test_field_expiry.py",
    ),
    **_each(
        "raftkv.ack raftkv.change raftkv.exec raftkv.import raftkv.index raftkv.once raftkv.read raftkv.revisions",
        "raftkv.backup raftkv.compact raftkv.dropreplies raftkv.expect raftkv.history raftkv.hcas raftkv.htrack raftkv.hwatch",
        "raftkv.session raftkv.shard raftkv.shards raftkv.status raftkv.transfer raftkv.waitbackup",
        reason="Redis has none",
    ),
    **_each(*(name for name, spec in SPECS.items() if spec.group == "coordination"), reason="Redis has none"),
    **_each("quit reset", reason="resets the connection: tests/node/router/commands/test_dispatch.py"),
}
"""The commands that the random sequences omit, with the reason and the test that covers them."""


def is_nondeterministic(request: Request) -> bool:
    """Return whether a request's result depends on Redis's clock, hash seed, release or internal choices, or is help text."""
    words = [word.lower() for word in request[1:]]
    after = dict(itertools.pairwise(words))
    match name_of(request):
        case "xadd" | "xtrim":  # `*` depends on the time, and `~` lets Redis choose how much to trim
            return b"*" in words or b"~" in words
        case "zrank" | "zrevrank":  # only newer servers take WITHSCORE, and so queue the request in a transaction
            return len(words) > 2
        case "xgroup" | "xinfo":
            return words[:1] == [b"help"]
        case "scan" | "hscan" | "sscan" | "zscan" as name:  # an invented cursor can point anywhere
            return any(word != b"0" and word.lstrip(b"+-").isdigit() for word in words[name != "scan" :][:1])
        case "sort" | "sort_ro":  # set members of equal weight come in any order
            return b"by" in after
        case "bitfield":  # Redis overflows in C here, and saturates to the maximum
            return b"sat" in words and b"-9223372036854775808" in words
        case "lpos":  # Redis 7.0 overflows in C and returns a match, and newer servers refuse this rank
            return after.get(b"rank") == b"-9223372036854775808"
        case "set":  # DBSIZE counts an already expired key until Redis notices it
            return b"1" in (after.get(b"exat"), after.get(b"pxat"))
    return False


def name_of(request: Request) -> str:
    """Return the command's name as in the tables, or "" for an unknown command."""
    spec = find_spec(request[0]) if request else None
    return "" if spec is None else spec.name


def agree(request: Request, expected: Wire, got: Wire) -> bool:
    """Return whether Redis's reply `expected` and raftkv's reply `got` agree."""
    name = name_of(request)
    if expected.is_error and got.is_error:  # errors of writes are stored as text, with invalid UTF-8 replaced
        return expected.raw.decode(errors="replace") == got.raw.decode(errors="replace")
    rule = RULES.get(name)
    if rule is None or expected.is_error or got.is_error or expected.raw == got.raw:
        return expected.raw == got.raw
    return rule(expected, got)


def corrections(request: Request, expected: Wire, got: Wire) -> list[list[bytes]]:
    """Return the requests that bring Redis to raftkv's state after one of the `CORRECTED` commands."""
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
