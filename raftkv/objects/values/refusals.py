"""Says which part of a value cannot be stored, and what to store instead."""

from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from enum import Enum
from pathlib import PurePath
from typing import Any, get_origin

import msgspec

from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.objects.values.mappings import all_types_in
from raftkv.objects.values.pydantic_values import fields_of, is_model
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import walk
from raftkv.support.dates import date_class


class Unstorable(InvalidRequest):
    """A part of a value cannot be stored. The message reads "value`path` `problem`; `advice`"."""

    def __init__(self, problem: str, advice: str = "", path: str = "") -> None:
        super().__init__(problem)
        self.problem, self.advice, self.path = problem, advice, path

    def inside(self, step: str) -> None:
        """Note that the part was reached through `step`, such as ``[0]`` or ``.name``."""
        self.path = step + self.path

    def __str__(self) -> str:
        return f"value{self.path} {self.problem}" + (f"; {self.advice}" if self.advice else "")


def unsupported(part: object, path: str = "", *, typed: bool = False) -> Unstorable:
    """Return the refusal of `part` for its type. If `typed`, the value has a declared type."""
    name = type(part).__name__
    if is_model(part) or field_names(part) is not None or isinstance(part, Enum) or hasattr(part, "_fields"):
        advice = f"give the object the value type {name}, or one that contains it"
        return Unstorable(
            f"has type {name}, which must be declared", f"declare it there as {name}" if typed else advice, path
        )
    if isinstance(part, bytearray | memoryview):
        advice = "convert it with bytes()"
    elif isinstance(part, PurePath):
        advice = "convert it with str()"
    elif isinstance(part, range | deque):
        advice = "convert it with list()"
    elif getattr(part, "ndim", 0) and hasattr(part, "tolist"):
        advice = "convert it with its tolist()"
    else:
        advice = "convert it to strings, numbers, lists or dicts"
    return Unstorable(f"has type {name}, which cannot be stored", advice, path)


def undefined_name(owner: str, error: NameError) -> InvalidSettings:
    """Return the refusal of `owner`, whose annotations, or those of a class within them, have raised `error`."""
    return InvalidSettings(
        f"the annotations of {owner}, or of a class within them, cannot be read: {error}; raftkv needs them at run "
        "time, so import that name outside `if TYPE_CHECKING`"
    )


def unsupported_note(kind: object, supported: Collection[type] = ()) -> str:
    """Return a clause for a refusal if the type `kind` contains a class that cannot be decoded, or else "".

    The type itself is not refused: ``list[Path]`` works while the list is empty. `supported` are classes with a hook.
    """
    with suppress(TypeError):  # a Protocol may not allow issubclass
        for part in all_types_in(kind):
            if not isinstance(part, msgspec.inspect.CustomType) or date_class(part.cls):
                continue
            declared = get_origin(part.cls) or part.cls
            if declared not in supported and not any(issubclass(plain, declared) for plain in (str, int, list, dict)):
                return (
                    f"; {declared.__name__} is not supported as a declared type here, so declare a type such as str, "
                    "list, dict or a dataclass in its place"
                )
    return ""


def locate(value: object, encode: Callable[[object], object]) -> Unstorable | None:
    """Return the refusal of the innermost part of `value` that `encode` rejects, if any does."""
    found = None
    for path, part in walk(value):
        if found is not None and not path.startswith(found.path):
            break
        try:
            encode(part)
        except TypeError:
            found = unsupported(part, path, typed=True)
        except UnicodeEncodeError:
            advice = "replace its surrogates, or store it as bytes with encode(errors='surrogatepass')"
            found = Unstorable("has a string that UTF-8 cannot encode", advice, path)
        except (ValueError, OverflowError) as error:
            found = Unstorable(f"is out of range: {error}", "convert it with str()", path)
    return found


def locate_in_models(value: object, validate: Callable[[object], object]) -> Unstorable | None:
    """Return the refusal of the innermost field that Pydantic cannot serialize. Its own error names no field."""
    try:
        parts = list(walk(validate(value)))
    except TypeError, ValueError:  # a validation error does name the field
        return None
    model: Any
    for path, model in reversed(parts):
        for name, part in fields_of(model).items() if is_model(model) else ():
            try:
                model.model_dump_json(include={name}, round_trip=True, warnings=False)
            except (TypeError, ValueError) as error:
                refusal = _binary_part(part, model) or Unstorable(f"cannot be serialized: {error}")
                refusal.inside(f"{path}.{name}")
                return refusal
    return None


def _binary_part(value: object, model: Any) -> Unstorable | None:
    if model.model_config.get("ser_json_bytes", "utf8") != "utf8":
        return None
    for path, part in walk(value):
        if isinstance(part, bytes | bytearray) and part.decode(errors="ignore").encode() != part:
            advice = (
                f"give {type(model).__name__} the model_config ser_json_bytes='base64' and val_json_bytes='base64'; that "
                "changes how stored bytes are read, so read any existing values before, and store them again after"
            )
            return Unstorable("has bytes that are not UTF-8", advice, path)
    return None
