"""The keys and values that release 0.5.0 began to store as tagged JSON."""

from collections import Counter, OrderedDict
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

ITEMS = {
    42: (1, ("two", [3])),
    "42": {"topics": {"tea"}, "frozen": frozenset([1])},
    -(1 << 70): {1: "a", (2, 3): {"$set": "not a tag"}},
    b"\xff\x00": b"\x00\xfe",
    UUID(int=7): [UUID(int=8), Decimal("1.50"), float("inf"), float("-inf"), float("nan")],
    ("order", 7, b"x"): [date(2026, 1, 31), time(9, 30), timedelta(1, 2, 3), datetime(2026, 1, 31, tzinfo=UTC)],
    "repeated hour": datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1),
    "text": '!{"$set":[]}',
}

# Since release 0.6.0.
LATER_KEYS = (
    None, "null", 0.5, -1e-7, date(2026, 1, 31), datetime(2026, 1, 31, 9), datetime(2026, 1, 31, tzinfo=UTC),
    (None, 52.5, (date.min, b"x")),
)  # fmt: skip
MAPPINGS = {
    "counter": (Counter[date], Counter([date.min, date.max, date.max])),
    "ordered": (OrderedDict[int, bytes], OrderedDict([(2, b"b"), (1, b"a")])),
}
