"""Fuzzes the packed elements of small collections. An input is read as a stored row, and also as elements to store."""

from contextlib import suppress

from raftkv.errors import StateDamaged
from raftkv.kv.types import packed, packed_zset
from tests.fuzz.checks import expect
from tests.fuzz.target import Target


def run(data: bytes) -> None:
    """Check that any row decodes to as many elements as it should or counts as damage, and that any bytes survive."""
    count = data.count(b"\xf5")
    with suppress(StateDamaged):
        names, values = packed.decode(data, count)
        expect(len(names) == len(values) == count, f"{len(names)} names and {len(values)} values, not {count}")
        for name in names[:8]:
            packed.get(data, name)
            expect(len(packed.remove(data, name)) < len(data), "nothing was removed")
    with suppress(StateDamaged):
        count = max(count - 1, 0)
        members = packed_zset.members(data, count)
        expect(len(members) == len(packed_zset.scores(data, count)) == count, f"not {count} members and scores")
        for member in members[:8]:
            packed_zset.score_of(data, count, member)
    _store(data.split(b",")[:40])
    _store_sorted(data.split(b",")[:40])


def _store_sorted(members: list[bytes]) -> None:
    """Add each of `members` to a sorted set, or remove it if it is there, and compare with a dict."""
    row, model = packed_zset.EMPTY, dict[bytes, float]()
    for member in members:
        expect(packed_zset.score_of(row, len(model), member) == model.get(member), f"the score of {member!r}")
        if member in model:
            row = packed_zset.remove(row, len(model), member)
            del model[member]
        elif longer := packed_zset.insert(row, len(model), member, len(member) % 3):
            row, model[member] = longer, len(member) % 3
    found = zip(packed_zset.scores(row, len(model)), packed_zset.members(row, len(model)), strict=True)
    expect(list(found) == sorted((score, member) for member, score in model.items()), f"{row!r} is not {model}")


def _store(words: list[bytes]) -> None:
    """Set or remove an element for each pair of `words`, and compare with a dict."""
    row, model = packed.SHORT, dict[bytes, bytes]()
    for name, value in zip(words[::2], words[1::2], strict=False):
        expect(packed.get(row, name) == model.get(name), f"the value of {name!r}")
        if value == b"-" and name in model:
            row = packed.remove(row, name)
            del model[name]
        elif (result := packed.put(row, len(model), name, value)) is not None:
            row, new = result
            expect(new == (name not in model), f"whether {name!r} is new")
            model[name] = value
    expect(packed.decode(row, len(model)) == (list(model), list(model.values())), f"{row!r} is not {model}")


def seeds() -> list[bytes]:
    """Return rows, and elements that look like the separators and escapes."""
    return [
        b"s\xf5id\xf61\xf5name\xf6Ada\xf5\xf6",
        b"l\xf5\xf70\xf71\xf6" + b"\xf72" * 70,
        bytes(16) + b"\xf5a\xf5\xf71\xf5",
        b"a,1,b,a,,,a,-,a,2,b,3",
        b"a,\xf5b\xf6c,b,\xf71,\xf7,\xf702,\xf70,\xf7\xf5,\xf7,-,b," + b"v" * 100,
    ]


TARGET = Target("packed", run, seeds)
