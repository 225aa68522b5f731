"""`ReplicatedDict` against CPython's own mapping tests, and with the arguments that Python programmers pass."""

import itertools
import unittest
from datetime import date, timedelta

import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet

DIFFERENCES = {
    "test_eq": "keys are not of any class",
    "test_getitem": "keys are not of any class",
    "test_pop": "keys are not of any class",
    "test_repr_deep": "values are not nested without limit",
    "test_setdefault": "reads return copies",
    "test_popitem": "there is no insertion order",
    "test_copy": "copy returns a plain dict",
    "test_fromkeys": "there is no fromkeys",
    "test_repr": "repr shows the name",
}
"""CPython's tests that fail, each with the difference that the guide lists."""


def test_cpython_mapping_tests_fail_only_for_the_documented_differences(node):
    """They run unchanged."""
    mapping_tests = pytest.importorskip("test.mapping_tests", reason="this Python was installed without its tests")
    names = itertools.count()

    class Constructed(ReplicatedDict):
        def __init__(self, items=(), /, **more):
            super().__init__(node, f"mapping-{next(names)}")
            self.update(items, **more)

    class Case(mapping_tests.TestHashMappingProtocol):
        type2test = Constructed

    result = unittest.TestResult()
    unittest.defaultTestLoader.loadTestsFromTestCase(Case).run(result)
    failed = {test._testMethodName: trace for test, trace in result.errors + result.failures}
    assert result.testsRun > 20
    assert set(failed) <= set(DIFFERENCES), [failed[name] for name in set(failed) - set(DIFFERENCES)]


def test_a_long_key_is_found(node):
    """A key that can be stored can be looked up and removed."""
    key, settings = "k" * (1 << 20), ReplicatedDict(node, "long keys")
    settings[key] = 1
    assert (key in settings, settings[key], settings.pop(key), len(settings)) == (True, 1, 1, 0)


@pytest.mark.parametrize(
    "key", [None, 1, b"1", ("1",), [], "\ud800", "1" * 1_100_000], ids=lambda key: type(key).__name__
)
def test_a_key_that_cannot_be_there_is_missing(node, key):
    """Every lookup and removal treats it like any other missing key, in a set too."""
    settings, online = ReplicatedDict(node, "lookups"), ReplicatedSet(node, "lookups in a set")
    settings["1"] = 1
    assert (settings.get(key), settings.get(key, 2, consistent=True), settings.pop(key, 3)) == (None, 2, 3)
    assert not any([key in settings, settings.expire(key, 1), key in online, online.discard(key)])
    for act in (settings.__getitem__, settings.__delitem__, settings.pop, settings.ttl, online.remove):
        with pytest.raises(KeyError):
            act(key)
    with settings.batch() as batch:
        del batch[key]
    assert settings == {"1": 1}


@pytest.mark.parametrize(
    ("act", "argument"),
    [
        (lambda node: ReplicatedDict("settings", node), "name"),
        (lambda node: ReplicatedDict(None, "settings"), "ReplicatedDict needs a client"),
        (lambda node: ReplicatedDict(node, None), "name"),
        (lambda node: ReplicatedDict(node, "d", {"a": 1}), "values"),
        (lambda node: ReplicatedDict(node, "d").set("a", 1, ttl="10"), "ttl"),
        (lambda node: ReplicatedDict(node, "d").update(5), "items"),
        (lambda node: ReplicatedDict(node, "d").within(None), "timeout"),
        (lambda node: ReplicatedDict(node, "d").modify("a", 1), "function"),
        (lambda node: ReplicatedDict(node, "d").on_change(None), "callback"),
        (lambda node: ReplicatedList(node, "l").keep_last("3"), "count"),
        (lambda node: ReplicatedQueue(node, "q").get("5"), "timeout"),
        (lambda node: raftkv.Node(5), "data_dir"),
        (lambda node: raftkv.Node("d", peer=7101), "peer"),
        (lambda node: raftkv.Node("d", client=("localhost", 7001)), "client"),
        (lambda node: raftkv.Node("d", cluster=["localhost:7101"]), "cluster"),
        (lambda node: raftkv.Node("d", cluster={"n1": 7101}), "cluster"),
        (lambda node: raftkv.Node("d", timeout="5"), "timeout"),
        (lambda node: raftkv.Node("d", standby="no"), "standby"),
    ],
)
def test_a_wrong_type_is_reported_with_its_argument(node, act, argument):
    """The message starts with the argument's name."""
    with pytest.raises((raftkv.InvalidRequest, raftkv.InvalidSettings), match=f"^{argument} "):
        act(node)


def test_the_members_may_be_given_as_on_the_command_line():
    """The string means the same as the dict."""
    members = {"n1": "127.0.0.1:7101", "n2": "127.0.0.1:7102"}
    from_text = raftkv.Node("data", cluster="n1=127.0.0.1:7101, n2=127.0.0.1:7102")
    assert from_text._settings.cluster == raftkv.Node("data", cluster=members)._settings.cluster


def test_pydantic_models_are_value_types(node):
    """Aliases, nesting and validation work, and a value that would lose data is refused."""
    import pydantic

    class Address(pydantic.BaseModel):
        zip_code: str = pydantic.Field(alias="zipCode")

    class User(pydantic.BaseModel):
        name: str = pydantic.Field(min_length=1)
        born: date | None = None
        addresses: tuple[Address, ...] = ()
        password: pydantic.SecretStr | None = None

    users = ReplicatedDict(node, "users", User)
    alice = User(name="Alice", born=date(1990, 1, 2), addresses=[{"zipCode": "1010"}])
    users.set("alice", alice, ttl=timedelta(days=1))
    users["bob"] = {"name": "Bob", "addresses": [{"zipCode": "2"}]}
    assert (users["alice"], users["bob"].addresses[0].zip_code) == (alice, "2")
    assert users.modify("bob", lambda user: user.model_copy(update={"name": "Robert"})).name == "Robert"
    assert users.compare_and_set("alice", alice, alice)
    teams = ReplicatedList(node, "teams", list[User | Address])
    teams.append([alice, alice.addresses[0]])
    assert teams[0] == [alice, alice.addresses[0]]
    for value in ({"name": ""}, {"name": "C", "age": 3}, User(name="C", password="hidden"), alice.addresses[0]):
        with pytest.raises(raftkv.InvalidRequest):
            users["carol"] = value
    with pytest.raises(raftkv.InvalidRequest, match="value type User"):
        ReplicatedDict(node, "users")["carol"] = alice
    ReplicatedDict(node, "users")["dave"] = {"name": 4}
    with pytest.raises(raftkv.Undecodable):
        users["dave"]


def test_a_model_whose_field_would_change_is_refused(node):
    """An excluded field would come back as its default, and a validator would be applied twice."""
    from typing import Annotated

    import pydantic

    class Account(pydantic.BaseModel):
        pin: int = pydantic.Field(0, exclude=True)

    class Price(pydantic.BaseModel):
        cents: Annotated[int, pydantic.AfterValidator(lambda euros: 100 * euros)]

    for value, field in ((Account(pin=1234), "pin"), (Price(cents=5), "cents")):
        with pytest.raises(raftkv.InvalidRequest, match=f"field '{field}'"):
            ReplicatedDict(node, "changed", type(value))["key"] = value
    accounts = ReplicatedDict(node, "changed", Account)
    accounts["key"] = Account()
    assert accounts == {"key": Account()}
