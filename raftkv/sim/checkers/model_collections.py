"""The model's implementation of hashes and sets, independent of the product's.

A hash is a frozen set of (field, value) pairs, and a set is a frozen set of its members. To model another command, add
it to `WRITES` or `READS`, and to `CHOICES` in `sim.workloads.hashes_and_sets`.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from raftkv.kv.command import Write
from raftkv.kv.commands.hashes import DeleteFields, SetFields
from raftkv.kv.commands.sets import AddMembers, RemoveMembers
from raftkv.kv.replies import Reply, SetReply
from raftkv.sim.checkers.model_values import Elements, Value


def _set_fields(before: Elements, write: SetFields) -> tuple[Elements, int, bytes]:
    fields = {**dict(before), **dict(zip(write.fields[::2], write.fields[1::2], strict=True))}
    return frozenset(fields.items()), len(fields) - len(before), write.fields[-1]


def _delete_fields(before: Elements, write: DeleteFields) -> tuple[Elements, int, bytes]:
    left = frozenset(field for field in before if field[0] not in write.fields)
    return left, len(before) - len(left), write.fields[-1]


def _add_members(before: Elements, write: AddMembers) -> tuple[Elements, int, bytes]:
    after = before | frozenset(write.members)
    return after, len(after) - len(before), write.members[-1]


def _remove_members(before: Elements, write: RemoveMembers) -> tuple[Elements, int, bytes]:
    left = before - frozenset(write.members)
    return left, len(before) - len(left), write.members[-1]


WRITES: Final[Mapping[type[Write], Callable[[Elements, Any], tuple[Elements, int, bytes]]]] = {
    SetFields: _set_fields,
    DeleteFields: _delete_fields,
    AddMembers: _add_members,
    RemoveMembers: _remove_members,
}
"""For each write, a function that returns the key's new elements, the reply, and the write's tag."""

READS: Final[Mapping[str, Callable[[Elements, list[bytes]], object]]] = {
    "hget": lambda elements, arguments: dict(elements).get(arguments[2]),
    "hgetall": lambda elements, arguments: dict(elements),
    "smembers": lambda elements, arguments: elements,
}
"""For each read, a function from the key's elements and the arguments to the expected reply."""


def normal(reply: Reply) -> object:
    """Convert a reply to the form that `READS` return, in which a set has no order."""
    return frozenset(reply.members) if isinstance(reply, SetReply) else reply


def elements_of(value: Value) -> Elements:
    """Return the elements of a hash or set, or none for any other value."""
    return value if isinstance(value, frozenset) else frozenset()
