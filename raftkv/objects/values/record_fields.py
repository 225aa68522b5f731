"""The fields of the kinds of record that values and machine states may contain."""

import dataclasses

import msgspec


def field_names(value: object) -> list[str] | None:
    """Return the field names of a Struct, dataclass or attrs instance, or None for any other value."""
    if isinstance(value, type):
        return None
    if isinstance(value, msgspec.Struct):
        return list(value.__struct_fields__)
    if dataclasses.is_dataclass(value):
        return [field.name for field in dataclasses.fields(value)]
    attributes = getattr(value, "__attrs_attrs__", None)
    return None if attributes is None else [attribute.name for attribute in attributes]
