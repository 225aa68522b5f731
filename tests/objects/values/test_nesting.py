"""The limit on the depth of values, arguments and results."""

from dataclasses import dataclass
from typing import Any

import pytest

import raftkv
from raftkv.objects.machine.definition import definition_of
from raftkv.objects.values.json_values import JsonValues
from raftkv.objects.values.nesting import MAX_DEPTH
from raftkv.tasks.signature import Signature


@dataclass
class Link:
    inner: Link | None


WRAPPERS = {
    "list": (None, lambda inner: [inner]),
    "tuple": (None, lambda inner: (1, inner)),
    "dict with brackets in its strings": (None, lambda inner: {"]}": '\\"]', "\\": inner, "[{": "["}),
    "dict with other keys": (None, lambda inner: {1: inner}),
    "record": (Link, Link),
}


def nested(wrap, depth):
    return wrap(nested(wrap, depth - 1)) if depth else None


def below(frames, call):
    return below(frames - 1, call) if frames else call()


@pytest.mark.parametrize(("kind", "wrap"), WRAPPERS.values(), ids=WRAPPERS)
def test_the_deepest_value_that_is_accepted_can_be_read_deep_in_a_framework(kind, wrap):
    values, deepest = JsonValues(kind), nested(wrap, MAX_DEPTH)
    stored = values.encode(deepest)
    assert below(300, lambda: values.decode(stored)) == deepest
    for depth in (MAX_DEPTH + 1, 700):
        with pytest.raises(raftkv.InvalidRequest, match=f"{MAX_DEPTH} levels"):
            values.encode(nested(wrap, depth))


def test_a_deeper_value_that_is_stored_already_is_still_read():
    assert JsonValues(None).decode(b"[" * 300 + b"null" + b"]" * 300) == nested(lambda inner: [inner], 300)


def test_tasks_and_machines_have_the_same_limit():
    class Box(raftkv.Machine):
        @raftkv.command
        def put(self, value: Any) -> None: ...

    signature, deepest = Signature("task", lambda value: None), nested(lambda inner: [inner], MAX_DEPTH)
    command = definition_of(Box).commands["put"][1]
    for encode in (
        signature.encode_result,
        lambda value: signature.encode_arguments([value], {}),
        lambda value: command.encode((value,), {}),
    ):
        assert encode(deepest)
        with pytest.raises(raftkv.InvalidRequest, match=f"{MAX_DEPTH} levels"):
            encode([deepest])
