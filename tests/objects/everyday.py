"""The keys and values that programs put in a dict, and a comparison that also looks at types."""

import math
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

BERLIN = ZoneInfo("Europe/Berlin")
KEYS = [
    "", "1", "ÿ1", "$set", "[1]", 0, 1, -1, 2**70, b"", b"1", b"\xff1", UUID(int=1), str(UUID(int=1)), (), (1,), ("1",),
    None, "null", 0.5, date(2026, 1, 31), datetime(2026, 1, 31), (None, -1e-7, date.min), ("a", 1, (b"b", UUID(int=2))),
]  # fmt: skip
HASHABLE = [
    None, True, "text", "!1", 7, 2**70, 1.0, -0.0, math.inf, -math.inf, b"\x00\xff", UUID(int=3), Decimal("1.50"),
    Decimal("-1E+30"), date(1, 2, 3), time(9, 30), time(1, 2, 3, 4, UTC), time(9, tzinfo=BERLIN), timedelta.max,
    timedelta(microseconds=-1), datetime(2030, 1, 2, 3, 4, 5, 6), datetime(2030, 1, 2, tzinfo=UTC),
    datetime(2030, 1, 2, tzinfo=timezone(-timedelta(hours=3, seconds=20, microseconds=1))),
    datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN), datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=BERLIN), (), (1, ("a",)),
    frozenset({1, "1"}),
]  # fmt: skip
VALUES = [*HASHABLE, math.nan, Decimal("NaN"), set(), [], {}, {"$set": [1]}, ({"$set": [1]},), {1: "a", "1": "b"}]


def draw(random, depth=3):
    """Return a value that is nested up to `depth` levels."""
    kind, count = random.choice([list, tuple, dict, set, frozenset, None, None]), random.randrange(4)
    if kind is None or not depth:
        return random.choice(VALUES)
    if kind is dict:
        return {random.choice(KEYS): draw(random, depth - 1) for _ in range(count)}
    return kind(random.choice(HASHABLE) if kind in (set, frozenset) else draw(random, depth - 1) for _ in range(count))


def exactly(value):
    """Return text that is equal for values of the same contents and types, in whatever order their members are."""
    if isinstance(value, dict | set | frozenset):
        return f"{type(value).__name__}{sorted(map(exactly, value.items() if isinstance(value, dict) else value))}"
    if isinstance(value, list | tuple):
        return f"{type(value).__name__}({', '.join(map(exactly, value))})"
    return repr(value)
