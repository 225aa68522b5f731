"""Decoding tagged JSON stops at the last tag, and must miss none."""

import pytest

from raftkv.objects.values import tagged_json
from raftkv.objects.values.json_values import JsonValues


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (rb'[{"$set":[1]},[2],{"a":{"$tuple":[{"$bytes":"YQ=="}]}}]', [{1}, [2], {"a": (b"a",)}]),
        (rb'[{"$tuple":[]},{"\u0024tuple":[]}]', [(), ()]),
        (rb'["$",{"$a":1,"b":{"$tuple":["$"]}}]', ["$", {"$a": 1, "b": ("$",)}]),
        (rb'{"$bytes":"YQ=="}', b"a"),
        (rb'{"$bytes":"YQ==","b":1}', {"$bytes": "YQ==", "b": 1}),
        (rb'[[1],{"a":2}]', [[1], {"a": 2}]),
    ],
)
def test_every_tag_is_found(text, value):
    assert tagged_json.decode(text) == value


@pytest.mark.parametrize("text", [b'{"$bytes":"Y"}', b'{"$bytes":"Y!=="}', b'[{"$bytes":"YQ"}]', b'{"$bytes":"YQ=='])
def test_damaged_bytes_are_refused(text):
    with pytest.raises(ValueError, match=r"base64|truncated"):
        tagged_json.decode(text)


def test_bytes_are_stored_as_standard_base64():
    class Token(bytes):
        pass

    assert JsonValues(None).encode(b"\xfb\xff") == JsonValues(None).encode(Token(b"\xfb\xff")) == b'!{"$bytes":"+/8="}'
