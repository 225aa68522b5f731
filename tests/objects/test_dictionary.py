"""`ReplicatedDict` behaves like a dict and rejects what it cannot store."""

import sqlite3
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from decimal import Decimal
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import raftkv
from raftkv import Node, ReplicatedDict
from raftkv_cli.polling import wait_until
from tests.scale import scaled

Step = Callable[[Any], object]

keys = st.sampled_from(["a", "b", "c", "", "ü b"])
values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=3),
    max_leaves=5,
)
items = st.dictionaries(keys, values, max_size=4)


def step(name: str, *arguments: st.SearchStrategy[Any]) -> st.SearchStrategy[tuple[str, tuple[Any, ...]]]:
    """A call of the method `name`."""
    return st.tuples(st.just(name), st.tuples(*arguments))


steps = st.one_of(
    step("__setitem__", keys, values),
    step("__getitem__", keys),
    step("__delitem__", keys),
    step("__contains__", keys),
    step("__len__"),
    step("__eq__", items),
    step("__ior__", items),
    step("get", keys),
    step("get", keys, values),
    step("pop", keys),
    step("pop", keys, values),
    step("setdefault", keys, values),
    step("setdefault", keys),
    step("update", items),
    step("clear"),
)


def outcome(target: Any, name: str, arguments: tuple[Any, ...]) -> object:
    """What a call returns or raises."""
    try:
        returned = getattr(target, name)(*arguments)
    except KeyError as error:
        return KeyError, error.args
    return "itself" if returned is target else returned


@settings(
    max_examples=scaled(40),
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(st.lists(steps, max_size=12))
@pytest.mark.long
def test_it_does_what_a_dict_does(node: Node, calls: list[tuple[str, tuple[Any, ...]]]) -> None:
    """Whatever is called in whatever order returns and raises the same, and leaves the same behind."""
    plain: dict[str, Any] = {}
    replicated = ReplicatedDict(node, "model")
    replicated.clear()
    for name, arguments in calls:
        assert outcome(replicated, name, arguments) == outcome(plain, name, arguments)
    assert dict(replicated) == replicated.copy(consistent=True) == plain
    assert sorted(replicated) == sorted(replicated.keys()) == sorted(plain)
    assert sorted(map(repr, replicated.values())) == sorted(map(repr, plain.values()))
    taken = {}
    while replicated:
        key, value = replicated.popitem()
        taken[key] = value
    assert taken == plain
    with pytest.raises(KeyError):
        replicated.popitem()


def test_it_is_updated_by_what_has_keys(node: Node) -> None:
    """As a dict is: by rows of a database, though these are sequences of their values."""
    rows = sqlite3.connect(":memory:")
    rows.row_factory = sqlite3.Row
    replicated = ReplicatedDict(node, "rows")
    replicated.update(rows.execute("SELECT 'ab' AS one, 'cd' AS two").fetchone())
    assert replicated == {"one": "ab", "two": "cd"}
    rows.close()


def test_an_item_may_have_a_time_to_live(node: Node) -> None:
    """It goes away by itself; storing it again lets it stay, and so does `expire` without a time."""
    sessions = ReplicatedDict(node, "sessions")
    sessions.set("short", 1, ttl=0.001)
    sessions.update(long=2, stays=3)
    assert sessions.expire("long", 60)
    assert (sessions.ttl("stays"), sessions.expire("none", 60), sessions.expire("none", None)) == (None, False, False)
    left = sessions.ttl("long", consistent=True)
    assert left is not None
    assert 0 < left <= 60
    deadline_s = time.monotonic() + 30
    while "short" in sessions:
        assert time.monotonic() < deadline_s
    assert sessions == {"long": 2, "stays": 3}
    sessions["long"] = 2
    assert sessions.ttl("long") is None
    sessions.expire("long", 60)
    assert sessions.expire("long", None)
    assert sessions.ttl("long") is None
    with pytest.raises(KeyError):
        sessions.ttl("short")


def test_time_goes_on_while_nothing_is_written(node: Node) -> None:
    """What an item has left becomes less, also where a program reads it from its own node, which hears of the time with each write."""
    sessions = ReplicatedDict(node, "idle")
    sessions.set("alice", 1, ttl=60)
    first = sessions.ttl("alice")
    wait_until("less is left", lambda: (sessions.ttl("alice") or 0) < (first or 0), 10)


def test_fields_expire_by_the_methods_of_clients(node: Node) -> None:
    """They answer one number for each field."""
    client = node.client
    client.hset("fields", mapping={"a": 1, "b": 2, "c": 3})
    assert client.hexpire("fields", 100, "a", "none") == [1, -2]
    assert client.hexpire("fields", 100, "a", "b", condition="NX") == [0, 1]
    assert client.httl("fields", "a", "c", "none") == [100, -1, -2]
    assert client.hpersist("fields", "a", "c") == [1, -1]
    assert client.hpttl("fields", "a") == [-1]
    assert (client.hpexpire("fields", 0, "a"), client.hexpireat("fields", 1, "b")) == ([2], [2])
    assert client.hkeys("fields") == [b"c"]


@pytest.mark.parametrize("ttl", [0, -1, 7e10, float("nan"), float("inf")])
def test_a_time_to_live_is_some_time(node: Node, ttl: float) -> None:
    """Else nothing happens."""
    refused = ReplicatedDict(node, "refused")
    with pytest.raises(raftkv.InvalidRequest, match="ttl"):
        refused.set("a", 1, ttl=ttl)
    assert not refused


def test_values_are_readable_for_others(node: Node) -> None:
    """A dict is a hash, and each value the JSON that a person would write."""
    ReplicatedDict(node, "readable").update({"colour": "blue"}, size=[1, 2.5, None])
    assert node.client.hgetall("readable") == {b"colour": b'"blue"', b"size": b"[1,2.5,null]"}


@pytest.mark.parametrize(
    ("value", "named"),
    [([object()], r"value\[0\] has type object"), ({"a": (1, "\ud800")}, r"value\['a'\]\[1\] has a string")],
)
def test_value_that_would_not_round_trip_is_refused_and_named(node: Node, value: object, named: str) -> None:
    """A value that has no stored form is refused when it is written, and nothing is written."""
    replicated = ReplicatedDict(node, "refusals")
    with pytest.raises(raftkv.InvalidRequest, match=named):
        replicated["key"] = value
    assert "key" not in replicated


def test_a_value_that_holds_itself_is_refused(node: Node) -> None:
    """It would have no end."""
    endless: list[object] = []
    endless.append(endless)
    with pytest.raises(raftkv.InvalidRequest, match="list"):
        ReplicatedDict(node, "refusals")["key"] = endless


class User(msgspec.Struct):
    """A value with a type."""

    name: str
    age: int = 0


def test_typed_values_are_checked_both_ways(node: Node) -> None:
    """With a type, values come back as it, and what is not of it is refused whichever program wrote it."""
    users = ReplicatedDict(node, "users", User)
    users["alice"] = User("alice", 30)
    assert users["alice"] == User("alice", 30)
    assert users.get("bob") is None
    wrong: Any = User(name=1)  # type: ignore[arg-type]
    with pytest.raises(raftkv.InvalidRequest, match="User"):
        users["bob"] = wrong
    node.client.hset("users", "carol", '{"age":1}')
    with pytest.raises(raftkv.Undecodable, match="name"):
        users["carol"]


class Admin(User):
    """A user who has more than the type says."""

    rights: int = 0


@pytest.mark.parametrize(
    ("kind", "value", "named"),
    [
        (dict[str, int], {1: 2}, "has the key 1"), (dict, {"a": (1,), "b": User("bob")}, r"\['b'\] has type User"),
        (User, Admin("bob"), "no field 'rights'"), (list[User], [User("bob"), Admin("carol")], r"\[1\] would lose data"),
    ],
)  # fmt: skip
def test_a_value_that_its_declared_type_would_change_is_refused(
    node: Node, kind: Any, value: object, named: str
) -> None:
    """What would come back as something else is refused and named, as without a type."""
    replicated = ReplicatedDict(node, "loosely typed", kind)
    with pytest.raises(raftkv.InvalidRequest, match=named):
        replicated["key"] = value
    assert "key" not in replicated


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict[int, date], {1: date(2026, 1, 1)}), (tuple[set[int], ...], ({1, 2}, {3})), (float, 1), (dict, {"a": [None]}),
        (list[User], [User("bob")]), (Decimal, Decimal("0.10")), (dict, defaultdict(int, a=1)), (bytes, b"x"),
        (dict, {1: 2}), (dict[str, Any], {"a": [(1, 2)]}), (float | None, float("inf")), (set, {date(2026, 1, 1)}),
    ],
)  # fmt: skip
def test_declared_type_round_trips(node: Node, kind: Any, value: object) -> None:
    """Also where JSON has nothing like it."""
    replicated = ReplicatedDict(node, "typed", kind)
    replicated["key"] = value
    assert replicated["key"] == value


def test_a_batch_happens_together_or_not_at_all(node: Node) -> None:
    """It is one entry of the log: none of it is there before its end, nor after an exception."""
    replicated = ReplicatedDict(node, "batch")
    replicated["old"] = 1
    with replicated.batch() as batch:
        batch["a"] = 1
        batch["b"] = 2
        for key in ("old", "b", "never"):
            del batch[key]
        assert replicated == {"old": 1}
    assert replicated == {"a": 1}
    with pytest.raises(ZeroDivisionError), replicated.batch() as batch:
        batch["a"] = 1 // 0
    assert replicated == {"a": 1}


@pytest.mark.long
@pytest.mark.exhaustive
def test_update_too_large_for_one_entry_is_refused_whole(node: Node) -> None:
    """The error names the limit, nothing is written, and `load` takes it a part at a time."""
    replicated = ReplicatedDict(node, "large")
    many = {str(number): number for number in range(40_000)}
    with pytest.raises(raftkv.InvalidRequest, match="1048576 arguments"):
        replicated.update(dict.fromkeys(map(str, range(525_000)), 0))
    with pytest.raises(raftkv.InvalidRequest, match="33685504 bytes"):
        replicated["one"] = "x" * (33 << 20)
    assert len(replicated) == 0
    replicated.load(many)
    assert replicated.copy() == many
    replicated.load({"small": "x" * 700_000, "large": "y" * 8_800_000})  # each fits into an entry, and both do not
    assert len(replicated["large"]) == 8_800_000
    del replicated["small"], replicated["large"]
    assert repr(replicated) == "ReplicatedDict('large', <40000 keys>)"


@pytest.mark.long
def test_compare_and_set_loses_nothing(node: Node) -> None:
    """Threads that add by compare_and_set lose no addition, and a value that is not expected stays."""
    replicated = ReplicatedDict(node, "compared")

    def add(_: int) -> None:
        while not replicated.compare_and_set("sum", before := replicated.get("sum"), (before or 0) + 1):
            pass

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(40)))
    assert replicated == {"sum": 40}
    assert not replicated.compare_and_set("sum", 39, 0)
    assert replicated["sum"] == 40


@pytest.mark.long
def test_each_item_is_taken_by_one(node: Node) -> None:
    """Of many threads that pop the same keys, each key is given to one."""
    replicated = ReplicatedDict(node, "taken")
    replicated.update({str(number): number for number in range(50)})
    with ThreadPoolExecutor(4) as pool:
        taken = list(pool.map(lambda number: replicated.pop(str(number % 50), None), range(200)))
    assert sorted(one for one in taken if one is not None) == list(range(50))


def test_it_works_over_a_client(node: Node) -> None:
    """A client does in the place of a node, also one that decodes; anything else is refused with the way out."""
    with raftkv.connect(node.url, decode_responses=True) as client:
        replicated = ReplicatedDict(client, "over a client")
        replicated["a"] = [1]
        assert replicated == {"a": [1]}
        assert repr(replicated) == "ReplicatedDict('over a client', {'a': [1]})"
    wrong: Any = raftkv.connect_async(node.url)
    with pytest.raises(raftkv.InvalidSettings, match=r"raftkv\.aio\.ReplicatedDict"):
        ReplicatedDict(wrong, "x")


def test_a_key_with_foreign_data_raises(node: Node) -> None:
    """An object does not overwrite what is not its own."""
    node.client.set("a string", 1)
    with pytest.raises(raftkv.ReplyError, match="WRONGTYPE"):
        ReplicatedDict(node, "a string")["a"] = 1
    assert "WRONGTYPE" in repr(ReplicatedDict(node, "a string"))
