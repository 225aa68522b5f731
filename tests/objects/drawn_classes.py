"""Random record classes, edits of them, and data for them."""

import dataclasses
from dataclasses import dataclass, replace
from random import Random
from typing import Any, NotRequired, TypedDict

import attrs
import msgspec
import pydantic

LEAVES = {"int": int, "str": str, "float": float, "list": list[int], "set": set[int]}
EDITS = ("add", "remove", "rename", "retype", "default", "command")
MACHINE_LIBRARIES = ("dataclass", "struct", "sparse struct", "attrs", "typed dict")
LIBRARIES = (*MACHINE_LIBRARIES, "pydantic")


@dataclass(frozen=True)
class Field:
    """A field whose `kind` is a leaf's name or a record, held in `container`. `default` seeds its default."""

    name: str
    kind: str | tuple[Field, ...]
    container: str = "none"
    default: int = 0


def draw_record(random, depth=2):
    fields = [Field(f"leaf{number}", random.choice(list(LEAVES))) for number in range(random.randint(1, 3))]
    for number in range(random.randint(1, 2) if depth else 0):
        container = random.choice(["optional", "list", "dict"])
        fields.append(Field(f"part{number}", draw_record(random, depth - 1), container))
    return (Field("touched", "int"), *fields)


def edited(random, record, edit):
    """Return `record` with one edit at a random depth."""
    index = random.randrange(1, len(record))
    field = record[index]
    if not isinstance(field.kind, str) and (edit in ("retype", "default") or random.random() < 0.7):
        new = [replace(field, kind=edited(random, field.kind, edit))]
    else:
        new = {
            "add": [field, Field("added", random.choice(list(LEAVES)))],
            "remove": [],
            "rename": [replace(field, name="renamed")],
            "retype": [replace(field, kind=random.choice([kind for kind in LEAVES if kind != field.kind]))],
            "default": [replace(field, default=7)],
            "command": [field],
        }[edit]
    return (*record[:index], *new, *record[index + 1 :])


def _leaf(kind, number):
    return {"int": number, "str": f"s{number}", "float": number + 0.5, "list": [number, number], "set": {number}}[kind]


def default_of(field):
    if isinstance(field.kind, str):
        return _leaf(field.kind, field.default)
    return {"optional": None, "list": [], "dict": {}}[field.container]


def class_of(record, library) -> Any:
    """Build the class of `record` with `library`."""
    hints = {}
    for field in record:
        inner = LEAVES[field.kind] if isinstance(field.kind, str) else class_of(field.kind, library)
        hints[field.name] = {"none": inner, "optional": inner | None, "list": list[inner], "dict": dict[str, inner]}[
            field.container
        ]
    makers = {field.name: lambda field=field: default_of(field) for field in record}
    if library == "typed dict":
        return TypedDict("Record", {name: NotRequired[hint] for name, hint in hints.items()})
    if library == "pydantic":
        fields = {name: (hints[name], pydantic.Field(default_factory=make)) for name, make in makers.items()}
        return pydantic.create_model("Record", **fields)
    if library == "attrs":
        return attrs.make_class("Record", {n: attrs.field(type=hints[n], factory=make) for n, make in makers.items()})
    module = dataclasses if library == "dataclass" else msgspec
    fields = [
        (name, hints[name], module.field(default=make()) if make().__hash__ else module.field(default_factory=make))
        for name, make in makers.items()
    ]
    if library == "dataclass":
        return dataclasses.make_dataclass("Record", fields)
    return msgspec.defstruct("Record", fields, omit_defaults=library == "sparse struct")


def data_of(record, seed, unused=()):
    """Return plain data for `record`. Fields of the same name and type get the same data in every class."""
    data = {}
    for field in record:
        number = Random(f"{seed}/{field.name}").randrange(40)
        if field.name in unused or field.name == "touched" or number < 5:
            data[field.name] = default_of(field)
        elif isinstance(field.kind, str):
            data[field.name] = _leaf(field.kind, number)
        else:
            parts = [data_of(field.kind, f"{seed}/{number}/{index}", unused) for index in range(1 + number % 2)]
            keyed = {f"k{index}": part for index, part in enumerate(parts)}
            data[field.name] = {"optional": parts[0], "list": parts, "dict": keyed}[field.container]
    return data


def get(value, name):
    return value[name] if isinstance(value, dict) else getattr(value, name)


def records_in(field, value):
    return (
        []
        if value is None
        else [value]
        if field.container == "optional"
        else (value if field.container == "list" else list(value.values()))
    )


def converted(record, other, data, convert, everywhere=True):
    """Return `data` of `record`, with ``convert(field, other field, value)`` for each leaf that differs in `other`.

    Unless `everywhere`, convert only the leaves within a list of several records.
    """
    result, others = dict(data), {field.name: field for field in other}
    for field in record:
        counterpart, value = others.get(field.name, field), data[field.name]
        if counterpart == field or value is None:
            continue
        if isinstance(field.kind, str):
            result[field.name] = convert(field, counterpart, value) if everywhere else value
            continue
        within = everywhere or (field.container == "list" and len(value) > 1)
        parts = [converted(field.kind, counterpart.kind, part, convert, within) for part in records_in(field, value)]
        if field.container == "dict":
            result[field.name] = dict(zip(value, parts, strict=True))
        else:
            result[field.name] = parts if field.container == "list" else parts[0]
    return result


def missing(record, written, found):
    """Yield the names of the fields of `written`, data for `record`, whose contents the value `found` lacks."""
    for field in record:
        given = written[field.name]
        if field.name == "touched":
            continue
        try:
            kept = get(found, field.name)
        except KeyError, AttributeError:
            kept = default_of(field)
        if isinstance(field.kind, str):
            if (sorted(given) != sorted(kept)) if isinstance(given, list | set) else given != kept:
                yield field.name
        elif len(parts := records_in(field, given)) != len(others := records_in(field, kept)):
            yield field.name
        else:
            for part, other in zip(parts, others, strict=True):
                yield from missing(field.kind, part, other)
