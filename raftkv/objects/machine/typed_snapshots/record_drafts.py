"""Decodes the fields of a stored record without constructing it.

A draft is a Struct with the record's annotations and the stored layout. It serves a class whose constructor rejects
values that still lack their corrections, and one whose layout has changed, as from a named tuple to a dataclass.
"""

from functools import cache
from typing import Any, get_type_hints

from msgspec import UNSET, Struct, ValidationError, defstruct, msgpack, structs

from raftkv.objects.machine.records import StoredClass
from raftkv.objects.machine.typed_snapshots.known_classes import describe

_ARRAY_MARKERS = frozenset({*range(0x90, 0xA0), 0xDC, 0xDD})
"""The bytes with which a MessagePack array may begin."""


def decode_draft(kind: type, stored: StoredClass, data: bytes) -> Struct:
    """Return the draft of a record of class `kind`. Raise `ValidationError` if `data` does not fit it."""
    return _decoder(kind, tuple(stored.members) if data[0] in _ARRAY_MARKERS else None).decode(data)


def construct(kind: type, draft: Struct) -> object:
    """Return the record with the fields of `draft`. Raise `ValidationError` if its class rejects them."""
    try:
        return kind(**{name: value for name, value in structs.asdict(draft).items() if value is not UNSET})
    except Exception as error:
        raise ValidationError(f"{kind.__name__} rejects a stored record: {error!r}") from error


def has_moved_fields(kind: type, stored: StoredClass, data: bytes) -> bool:
    """Return whether `data` has its fields by position, and `kind` has one of them at another position."""
    if data[0] not in _ARRAY_MARKERS:
        return False
    names = list(describe(kind).members)
    return any(name in names and names.index(name) != position for position, name in enumerate(stored.members))


@cache
def _decoder(kind: type, positions: tuple[str, ...] | None) -> msgpack.Decoder[Struct]:
    hints = get_type_hints(kind, include_extras=True)
    fields = [(name, hints.get(name, Any), UNSET) for name in positions or describe(kind).members]
    options: dict[str, Any] = {"array_like": positions is not None, "forbid_unknown_fields": True}
    if issubclass(kind, Struct):
        options["rename"] = dict(zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True))
        options["tag"], options["tag_field"] = kind.__struct_config__.tag, kind.__struct_config__.tag_field
    return msgpack.Decoder(defstruct(kind.__name__, fields, **options))
