"""The enums and record classes that a typed snapshot may contain.

The program decides which they are: those in a machine's annotations, and those that its class or its module has a name
for. A stored class is also found where it was, if that module is the program's own and has been imported. Stored data
only chooses among these, so it causes no import.
"""

import dataclasses
import sys
from collections.abc import Iterator
from enum import Enum, EnumType
from functools import cache
from types import ModuleType
from typing import Any, get_origin

import msgspec

from raftkv.objects.machine.definition import Definition, MachineBase, definition_of
from raftkv.objects.machine.hidden_state import is_own_module
from raftkv.objects.machine.records import StoredClass
from raftkv.objects.values.value_parts import types_in


class KnownClasses:
    """The classes that the machine class `kind` knows now.

    Attributes:
        names: The names of each class, including its aliases. An enum in an imported library has none.
    """

    def __init__(self, kind: type[MachineBase]) -> None:
        self._packages = _packages(kind)
        self.names: dict[type, set[str]] = {found: {_name(found)} for found in _annotated(definition_of(kind))}
        for alias, found in _named(kind):
            self.names.setdefault(found, {_name(found)}).add(alias)
        for found in _imported_enums(kind):
            self.names.setdefault(found, set())

    def own_names(self) -> list[str]:
        """Return the names under which the classes are stored."""
        return sorted({_name(kind) for kind, names in self.names.items() if names})

    def find(self, stored: StoredClass, earlier_names: list[str]) -> type | None:
        """Return the class of that name, or else the one that it was renamed to. Return None unless there is just one.

        A renamed class has none of the `earlier_names`. Of several, one with just the stored members is preferred, and
        then a base to its subclasses.
        """
        members = {kind: describe(kind).members for kind in self.names if issubclass(kind, Enum) == stored.is_enum}
        found = [kind for kind in members if (kind.__module__, _name(kind)) == (stored.module, stored.name)]
        found = found or [kind for kind in members if stored.name in self.names[kind]]
        found = found or self._in_stored_module(stored)
        if len(found) == 1:
            return found[0]
        found = found or [kind for kind in members if self.names[kind] and _name(kind) not in earlier_names]
        found = [kind for kind in found if _has_members_of(stored, members[kind])]
        found = [kind for kind in found if members[kind] == stored.members] or found
        found = [kind for kind in found if not any(base in found for base in kind.__mro__[1:])]
        return found[0] if len(found) == 1 else None

    def _in_stored_module(self, stored: StoredClass) -> list[type]:
        """Return the class, if any, that the machine's module no longer names, as after a change of its imports."""
        module = sys.modules.get(stored.module)
        if module is None or not is_own_module(stored.module, self._packages):
            return []
        found = [kind for _, kind in _storable_in(module, self._packages) if _name(kind) == stored.name]
        return [kind for kind in found if issubclass(kind, Enum) == stored.is_enum][:1]


def _has_members_of(stored: StoredClass, members: dict[str, str]) -> bool:
    """Return whether members were only added or, in an enum, only removed. Both their names and values count."""
    if stored.is_enum and members and members.items() <= stored.members.items():
        return True
    return stored.members.items() <= members.items()


def describe(kind: type) -> StoredClass:
    """Return what a snapshot stores about an enum or a record class."""
    if issubclass(kind, Enum):
        members = {repr(member.value): member.name for member in kind}
    else:
        members = {name: name for name in _fields(kind) or ()}
    return StoredClass(kind.__module__, _name(kind), issubclass(kind, Enum), members)


def _name(kind: type) -> str:
    return kind.__qualname__.rpartition("<locals>.")[2]


def _fields(kind: Any) -> list[str] | None:
    """Return the field names of a record class, or None for any other class."""
    if issubclass(kind, msgspec.Struct):
        return list(kind.__struct_fields__)
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    if hasattr(kind, "__attrs_attrs__"):
        return [field.name for field in kind.__attrs_attrs__]
    return list(kind._fields) if issubclass(kind, tuple) and hasattr(kind, "_fields") else None


@cache
def _annotated(definition: Definition) -> list[type]:
    """Return the classes in the annotations of the fields, commands and queries."""
    commands = [method for versions in definition.commands.values() for method in versions.values()]
    annotations = [definition.state.type]
    for method in (*commands, *definition.queries.values()):
        annotations += [method.arguments_type, method.result_type]
    parts = [part for annotation in annotations for part in types_in(annotation)]
    classes = [get_origin(part.cls) or part.cls for part in parts if hasattr(part, "cls")]
    return [found for found in classes if found is not definition.state.type and _can_be_stored(found)]


def _can_be_stored(kind: type) -> bool:
    return issubclass(kind, Enum) or (_fields(kind) is not None and not issubclass(kind, MachineBase))


def _bases(kind: type[MachineBase]) -> list[type]:
    return [base for base in kind.__mro__[:-1] if base.__module__.partition(".")[0] != "raftkv"]


def _packages(kind: type[MachineBase]) -> frozenset[str]:
    return frozenset(base.__module__.partition(".")[0] for base in _bases(kind))


def _modules(kind: type[MachineBase]) -> list[ModuleType]:
    return [sys.modules[base.__module__] for base in _bases(kind) if base.__module__ in sys.modules]


def _imported(kind: type[MachineBase]) -> list[ModuleType]:
    return [value for module in _modules(kind) for value in vars(module).copy().values() if type(value) is ModuleType]


def _imported_enums(kind: type[MachineBase]) -> list[type]:
    """Return the enums that the machine's modules reach as ``library.Name``."""
    values = [value for module in _imported(kind) for value in vars(module).copy().values()]
    return [value for value in values if issubclass(type(value), EnumType)]


def _named(kind: type[MachineBase]) -> Iterator[tuple[str, type]]:
    """Yield (name, class) from the machine's classes, their modules, and the program's modules that those import."""
    packages = _packages(kind)
    imported = [module for module in _imported(kind) if is_own_module(module.__name__, packages)]
    namespaces: list[type | ModuleType] = [*_bases(kind), *_modules(kind), *imported]
    for namespace in namespaces:
        yield from _storable_in(namespace, packages)


def _storable_in(namespace: type | ModuleType, packages: frozenset[str]) -> Iterator[tuple[str, type]]:
    """Yield (name, class) for the enums and records in `namespace`, and for those nested in a module's classes.

    A library's record class is left out, because its constructor may do anything.
    """
    for name, value in vars(namespace).copy().items():
        if not issubclass(type(value), type):  # isinstance would evaluate lazy proxies
            continue
        if issubclass(value, Enum):
            yield name, value
        elif is_own_module(value.__module__, packages):
            if _can_be_stored(value):
                yield name, value
            if isinstance(namespace, ModuleType):
                yield from ((f"{name}.{inner}", kind) for inner, kind in _storable_in(value, packages))
