"""Fuzzes the tagged JSON of a collection's values and of a dict's keys. Each input is tried as both."""

from contextlib import suppress

from raftkv.errors import InvalidRequest, Undecodable
from raftkv.objects.dict_keys import to_field, to_key
from raftkv.objects.values import tagged_json
from raftkv.objects.values.json_values import JsonValues
from tests.fuzz.checks import expect
from tests.fuzz.target import Target
from tests.objects.everyday import KEYS, VALUES


def run(data):
    """Check that an input is refused with the documented error, or is a value that can be stored again."""
    with suppress(InvalidRequest):
        expect(to_field(to_key(b"\xff" + data)) == b"\xff" + data, "a key has two fields")
    with suppress(Undecodable):
        JsonValues(dict[int, list[float]]).decode(tagged_json.PREFIX + data)
    try:
        again = tagged_json.encode(tagged_json.decode(data))
    except ValueError, RecursionError:
        return
    expect(tagged_json.encode(tagged_json.decode(again)) == again, "a value does not survive its encoding")


def seeds():
    """Return the keys, and the values in groups."""
    return [tagged_json.encode(one) for one in (KEYS[-1], 42, VALUES[0::3], VALUES[1::3], VALUES[2::3])]


TARGET = Target("tagged_values", run, seeds)
