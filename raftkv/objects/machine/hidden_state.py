"""Detects commands that change attributes which are not fields, and which a snapshot would therefore lose.

Such attributes may exist, as constants, loggers and the like. Only changing them is an error.

A refused call stays in the journal, and every replay must refuse it again. So the comparison cannot become shallower, or
be left to `raftkv verify machine`.
"""

import itertools
import random
import sys
from array import array
from collections import UserDict, UserList, deque
from contextlib import suppress
from copy import copy, deepcopy
from datetime import timedelta
from decimal import Decimal
from functools import cache, cached_property
from pathlib import PurePath
from types import SimpleNamespace
from typing import Any, Final

from raftkv.objects.machine.definition import MachineBase, definition_of, has_own_format
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import DICTS

_DEPTH: Final = 6
_ABSENT: Final = object()


class HiddenState:
    """Watches the attributes that machines of class `kind` have outside their fields, in the instance or the class."""

    def __init__(self, kind: type[MachineBase]) -> None:
        bases = [] if has_own_format(kind) else [base for base in kind.__mro__ if base not in MachineBase.__mro__]
        members = {name: value for base in reversed(bases) for name, value in vars(base).items()}
        cached = {name for name, value in members.items() if isinstance(value, cached_property)}
        self._kind = kind
        self._watched = bool(bases)
        self._packages = frozenset(base.__module__.partition(".")[0] for base in bases)
        self._expected = {"now", *definition_of(kind).fields, *cached}
        self._in_class = [
            name
            for name, value in members.items()
            if not (name.startswith(("__", "_abc_")) or name in self._expected or hasattr(type(value), "__get__"))
        ]
        self._before: dict[tuple[bool, str], object] = {}
        self._originals: dict[str, object] = {}

    def remember(self, machine: MachineBase) -> None:
        """Note the attributes before a command."""
        found = self._attributes(machine)
        for key in self._differing(found):
            in_class, name = key
            self._before.pop(key, None)
            if key in found:
                self._before[key] = self._contents(found[key], _DEPTH)
                if in_class:
                    self._originals[name] = found[key]
                    if self._before[key] is not found[key]:
                        with suppress(TypeError, RecursionError):  # it holds a lock or the like
                            self._originals[name] = deepcopy(found[key])

    def changed(self, machine: MachineBase) -> str | None:
        """Return the name of an attribute that has changed since `remember`, or None."""
        return next((name for _, name in self._differing(self._attributes(machine))), None)

    def undo_in_class(self, machine: MachineBase) -> None:
        """Put back the changed attributes of the class, which a rollback of the instance does not reach."""
        for in_class, name in self._differing(self._attributes(machine)):
            if in_class:
                setattr(self._kind, name, self._originals[name])
                del self._before[in_class, name]

    def _attributes(self, machine: MachineBase) -> dict[tuple[bool, str], object]:
        if not self._watched:
            return {}
        own = vars(machine)
        found = {(False, name): own[name] for name in sorted(own.keys() - self._expected)}
        return found | {(True, name): getattr(self._kind, name, None) for name in self._in_class}

    def _differing(self, found: dict[tuple[bool, str], object]) -> list[tuple[bool, str]]:
        return [
            key
            for key in found | self._before
            if not self._is_same(found.get(key, _ABSENT), self._before.get(key, _ABSENT))
        ]

    def _is_same(self, value: object, before: object) -> bool:
        try:  # the first comparison settles large tables of plain values without copying them
            return [value] == [before] or [self._contents(value, _DEPTH)] == [before]
        except TypeError, ValueError, RecursionError:  # arrays have no truth value
            return False

    def _contents(self, value: Any, depth: int) -> object:
        """Return a copy of what can change within `value`. Other libraries' objects count by identity."""
        if depth == 0 or isinstance(value, type | str | bytes | int | float):
            return value
        if isinstance(value, DICTS):
            return {key: self._contents(part, depth - 1) for key, part in value.items()}
        if isinstance(value, list | tuple | deque):
            parts = [self._contents(part, depth - 1) for part in value]
            return tuple(parts) if isinstance(value, tuple) else parts
        if isinstance(value, set | bytearray | array):
            return copy(value)
        if isinstance(value, itertools.count):
            return repr(value)
        if type(value) is random.Random:
            return value.getstate()
        if (names := field_names(value)) is not None:
            return [self._contents(getattr(value, name, None), depth - 1) for name in names]
        if isinstance(value, SimpleNamespace | UserDict | UserList) or is_own_module(
            type(value).__module__, self._packages
        ):
            return self._contents(object.__getstate__(value) or {}, depth)  # its __dict__ and its slots
        return value


@cache
def is_own_module(module: str, packages: frozenset[str]) -> bool:
    """Return whether `module` is no library: it is in one of the machine's `packages`, or was not installed."""
    package = module.partition(".")[0]
    if package == "raftkv" or package in packages:
        return package != "raftkv"
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None or package in sys.stdlib_module_names:
        return False
    return not {"site-packages", "dist-packages"} & set(PurePath(file).parts)


def lost_attribute(live: Any, restored: Any) -> str | None:
    """Return an attribute of a record in `live` that is not a field, and that its `restored` copy lacks."""
    names = field_names(live)
    if names is not None:
        for name, value in getattr(live, "__dict__", {}).items():
            derived = hasattr(getattr(type(live), name, None), "__get__")
            plain = type(value) in (str, bytes, int, float, bool, list, dict, set, tuple, Decimal, timedelta)
            if name in names or derived:
                continue
            if not hasattr(restored, name) or (plain and value != getattr(restored, name)):
                return f"{type(live).__name__}.{name}"
        pairs: Any = ((getattr(live, name, None), getattr(restored, name, None)) for name in names)
    elif isinstance(live, DICTS) and isinstance(restored, DICTS):
        pairs = zip(live.values(), restored.values(), strict=False)
    elif isinstance(live, list | tuple) and isinstance(restored, list | tuple):
        pairs = zip(live, restored, strict=False)
    else:
        return None
    return next(filter(None, itertools.starmap(lost_attribute, pairs)), None)
