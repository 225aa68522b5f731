"""A set compares itself with a small operand by lookups, with the result that a copy would give."""

import enum
import operator
import random
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePath
from uuid import UUID

import pytest

from raftkv import ReplicatedSet
from raftkv.objects.sets import SetOperations

Size = enum.IntEnum("Size", "ONE TWO")
Word = enum.StrEnum("Word", "a b")
Other = enum.Enum("Other", {"ONE": 1, "A": "a"})
NOON = datetime(2020, 1, 1, 12, tzinfo=UTC)
MEMBERS = [0, 1, 2.5, "a", "1", b"a", None, (1, "a"), UUID(int=1), date(2020, 1, 1), NOON, *range(10, 60)]
LOOKALIKES = [True, 1.0, -0.0, Size.ONE, Word.a, *Other, Decimal(1), Fraction(5, 2), (True, Word.a), PurePath("a")]
LOOKALIKES += [float("nan"), NOON.astimezone(timezone(timedelta(hours=1))), NOON.replace(tzinfo=None), "\ud800"]
OPERATIONS = [
    operator.and_,
    operator.ge,
    lambda ours, theirs: theirs & ours,
    lambda ours, theirs: theirs - ours,
    lambda ours, theirs: theirs <= ours,
    lambda ours, theirs: ours.intersection(list(theirs), MEMBERS[:20]),
    lambda ours, theirs: ours.issuperset(tuple(theirs)),
    lambda ours, theirs: ours.isdisjoint(iter(theirs)),
    lambda ours, theirs: ours.isdisjoint(theirs),
]


def test_random_operands_give_the_results_of_a_plain_set(node):
    rng, ours = random.Random(1), ReplicatedSet(node, "random")
    ours.update(plain := {*MEMBERS[:-5]})
    for _ in range(60):
        theirs = rng.choice([set, frozenset])(rng.sample(MEMBERS[:11] + LOOKALIKES, rng.choice([0, 1, 1, 2])))
        theirs |= {*rng.sample(MEMBERS, rng.choice([0, 1, 10, 30]))}
        for operation in OPERATIONS:
            assert operation(ours, theirs) == operation(plain, theirs), theirs


def test_a_small_operand_does_not_read_the_set(node, monkeypatch):
    ours = ReplicatedSet(node, "large")
    ours.update(range(200))
    monkeypatch.setattr(SetOperations, "_read_all", lambda *_: pytest.fail("read every member"))
    assert ours & {1, -1} == {1}
    assert ours >= {*range(20)}
