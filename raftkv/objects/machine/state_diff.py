"""Compare machine states more strictly than `==`: dict order matters, set order does not, and 1 differs from 1.0.

The functions recurse into lists, tuples, dicts, sets, dataclasses, msgspec Structs and attrs classes.
"""

from collections.abc import Iterator

import msgspec

from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import DICTS


def comparable(value: object) -> bytes:
    """Return bytes that are equal for two values that differ at most in set order and object identity.

    Raises:
        TypeError, OverflowError: Part of `value` cannot be serialised.
    """
    return msgspec.msgpack.encode(_canonical(value))


def reorder_sets(value: object) -> None:
    """Change the iteration order of the sets in `value`, to imitate a process with a different history."""
    if isinstance(value, set):
        members = list(value)
        value.clear()
        room = [object() for _ in range(8 * len(members) + 64)]
        value.update(room)  # the hash table stays enlarged, which moves members to other slots
        value.update(reversed(members))
        value.difference_update(room)
    for part in _parts(value):
        reorder_sets(part)


def _canonical(value: object) -> object:
    if isinstance(value, set | frozenset):
        return ["set", sorted(comparable(part) for part in value)]
    names = field_names(value)
    if names is not None:
        return [
            type(value).__name__,
            [[name, _canonical(getattr(value, name))] for name in names if hasattr(value, name)],
        ]
    if isinstance(value, (list, tuple, *DICTS)):
        return [type(value).__name__, [_canonical(part) for part in _parts(value)]]
    return value


def _parts(value: object) -> Iterator[object]:
    if isinstance(value, DICTS):
        for item in value.items():
            yield from item
    elif isinstance(value, list | tuple | set | frozenset):
        yield from value
    else:
        for name in field_names(value) or ():
            yield getattr(value, name, None)
