"""Only an item's final value is committed. `test_like_plain_objects.py` compares the outcome with random writes."""

from itertools import product

import pytest

from raftkv import ReplicatedDict
from raftkv.client.command import Command, Kind
from raftkv.client.replies import as_is
from raftkv.objects.transactions.writes import ViewWrite, final_writes


@pytest.mark.parametrize(
    ("queued", "sent"),
    [
        ("HSET d a 1, RPUSH l x, HSET d b 2", None),
        ("HSET d a 1 b 2, RPUSH l x, HDEL d b, HSET d a 3", "RPUSH l x, HSET d a 1, HDEL d b, HSET d a 3"),
        ("HSET d a 1, HSET d b 2, HSET d a 3", "HSET d b 2 a 3"),
        ("HSET d n 1, HSET d n 2, HDEL d a, HSET d b 1", "HSET d n 2, HDEL d a, HSET d b 1"),
        ("HSET d a 1, HPEXPIRE d 5 FIELDS 1 a, HSET d a 2", "HSET d a 2"),
        (
            "HSET d a 1, HPEXPIRE d 5 FIELDS 1 a, RAFTKV.HCAS d a 2 KEEPTTL IFEQ 1",
            "HSET d a 2, HPEXPIRE d 5 FIELDS 1 a",
        ),
        ("RAFTKV.HCAS d a 2 KEEPTTL IFEQ 1, RAFTKV.HCAS d a 3 KEEPTTL IFEQ 2", "RAFTKV.HCAS d a 3 KEEPTTL IFEQ 1"),
        ("HDEL d a, HSET d a 1, HSET d a 2", "HDEL d a, HSET d a 2"),
        ("HSET d a 1, HDEL d a, HSET d a 2, HDEL d a, HSET d a 3", "HDEL d a, HSET d a 3"),
        ("HSET d b 1, HDEL d a, HSET d a 2", "HSET d b 1 a 2"),
        ("SREM s a, SADD s a", None),
        ("SADD s a b, SREM s a", "SADD s b, SREM s a"),
        ("INCRBY n 1, SET n 5, INCRBY n 2", "SET n 7"),
        (f"INCRBY n {1 << 62}, INCRBY n {1 << 62}", None),
        ("RPUSH l a, DEL l, RPUSH l b", "DEL l, RPUSH l b"),
        ("LSET l 0 a, LPUSH l b, LSET l 0 c, LSET l 0 d", "LSET l 0 a, LPUSH l b, LSET l 0 d"),
        ("SET n 1, COPY n old, SET n 2", None),
    ],
)
def test_overwritten_values_are_left_out(queued, sent):
    requests = [tuple(text.encode().split()) for text in queued.split(", ")]
    commands = [(Command if args[0] == b"COPY" else ViewWrite)(args, Kind.WRITE, as_is) for args in requests]
    assert ", ".join(b" ".join(command.args).decode() for command in final_writes(commands)) == (sent or queued)


def apply_to(items, commands):
    """Return the items afterwards, whether the dict has kept its own TTL, and the changes."""
    items, has_ttl, changes = dict(items), bool(items), []
    for name, _, *words in (command.args for command in commands):
        if name == b"RAFTKV.HCAS" and words[0] not in items:
            return None
        pairs = dict.fromkeys(words).items() if name == b"HDEL" else zip(words[::2], words[1::2], strict=True)
        for field, value in pairs:
            items = {field: value for field, value in (items | {field: value}).items() if value}
            has_ttl &= bool(items)
            changes.append((field, value))
    return items, has_ttl, changes


@pytest.mark.parametrize("length", [3, pytest.param(5, marks=pytest.mark.long)])
def test_any_writes_keep_their_order_and_the_ttl_of_their_dict(length):
    for steps in product(product([b"HSET", b"HDEL", b"RAFTKV.HCAS"], [b"a", b"b", b"c"]), repeat=length):
        commands = [
            ViewWrite((name, b"d", field, b"%d" % place)[: 3 if name == b"HDEL" else 4], Kind.WRITE, as_is)
            for place, (name, field) in enumerate(steps)
        ]
        if (made := apply_to({b"a": b"old"}, commands)) is not None:
            sent, remaining = apply_to({b"a": b"old"}, final_writes(commands)), iter(made[2])
            assert sent[:2] == made[:2], steps
            assert all(change in remaining for change in sent[2]), steps


@pytest.mark.long
def test_overwritten_values_reach_neither_the_limits_nor_a_watcher(client):
    items = ReplicatedDict(client, "items")
    cursor = client.execute("RAFTKV.HTRACK", "items")
    with client.transaction() as t:
        view = items.using(t)
        for _ in range(20):
            view["kept"] = view["temporary"] = "x" * (1 << 20)
        view["kept"] = 1
        del view["temporary"]
    assert client.execute("RAFTKV.HWATCH", "items", cursor, 1)[1] == [[b"kept", b"1"]]
