"""A dict's `get_many`, prefixes and TTL options, and the refusals of Pydantic fields."""

from typing import Any

import pytest
from pydantic import BaseModel, ConfigDict

import raftkv


@pytest.fixture
def items(node, request):
    return raftkv.ReplicatedDict(node, request.node.name)


@pytest.mark.parametrize("given", [{"a": 1}, {}, ()])
def test_update_takes_no_ttl_beside_its_items(items, given):
    with pytest.raises(raftkv.InvalidArguments, match="batch"):
        items.update(given, ttl=60)
    assert items == {}


def test_only_a_stored_value_gets_the_ttl(items):
    items.update(old=1, ttl=5)
    assert [items.setdefault(key, 2, ttl=600) for key in ("old", "default")] == [1, 2]
    assert [items.compare_and_set(key, None, 2, ttl=600) for key in ("old", "compared")] == [False, True]
    with items.batch(ttl=600) as batch:
        batch["batched"] = 1
    assert {key for key in items if items.ttl(key)} == {"default", "compared", "batched"}
    assert items["ttl"] == 5


def test_get_many_takes_one_request_and_leaves_out_missing_keys(node, items, monkeypatch):
    items.update({1: None, 2: "two"})
    with raftkv.connect(node.url) as client:
        sent, perform = [], client._perform
        monkeypatch.setattr(
            client, "_perform", lambda commands, limit: sent.extend(commands) or perform(commands, limit)
        )
        assert raftkv.ReplicatedDict(client, items.name).get_many(range(1_000)) == {1: None, 2: "two"}
    assert len(sent) == 1
    assert items.get_many([object()]) == {}
    with pytest.raises(TypeError, match="single key"):
        items.get_many("key")


def test_a_prefix_is_literal_text(items):
    keys = ["a*b", "a?", "a[b]", "a\\b", "ab", "é1", "*" * 70_000 + "a", "*" * 70_000 + "b"]
    items.update(dict.fromkeys([*keys, ("a",), b"a"], 0))
    for prefix in ("a", "a*", "a?", "a[b", "a\\", "é", keys[-1]):
        assert {key for key, _ in items.scan(prefix=prefix)} == {key for key in keys if key.startswith(prefix)}
    with pytest.raises(TypeError, match="prefix"):
        next(items.scan(prefix=b"a"))


class Login(BaseModel):
    digests: list[bytes] = []
    extra: Any = None


class BinaryLogin(Login):
    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")


class User(BaseModel):
    login: Login


def test_a_refusal_names_the_field_of_a_model_and_the_setting_for_bytes(node):
    users, binary = raftkv.ReplicatedDict(node, "users", User), {"digests": [b"text", b"\xff"]}
    for value in (User(login=binary), {"login": binary}):
        with pytest.raises(raftkv.InvalidRequest, match=r"value\.login\.digests\[1\] .* ser_json_bytes"):
            users["a"] = value
    for extra in (object(), "\ud800"):
        with pytest.raises(raftkv.InvalidRequest, match=r"value\.login\.extra "):
            users["a"] = User(login=Login(extra=extra))
    logins = raftkv.ReplicatedDict(node, "logins", BinaryLogin)
    assert logins.setdefault("a", BinaryLogin(**binary)).digests == binary["digests"]


def test_a_batch_that_was_pickled_without_a_ttl_commits(items):
    with items.batch() as batch:
        del vars(batch)["_Changes__ttl_ms"]
        batch["a"] = 1
    assert items == {"a": 1}
