"""Keeps new methods from hiding those that a program's subclass inherits from a later base.

``class Tags(ReplicatedSet, MutableSet)`` had the operators of `MutableSet` before `ReplicatedSet` had any, and relies on
them to call its `add`. For the same reason, new private methods of these classes begin with two underscores.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

_Class = TypeVar("_Class", bound=type)


class _Fallback:
    """Descriptor for a method of `home` that applies only if no later base implements it."""

    def __init__(self, home: type, name: str) -> None:
        self._home, self._name = home, name
        self._method = vars(home)[name]
        self.__doc__ = self._method.__doc__

    def _find(self, owner: type) -> Any:
        for base in owner.__mro__[owner.__mro__.index(self._home) + 1 : -1]:
            if self._name in vars(base) and not getattr(vars(base)[self._name], "__isabstractmethod__", False):
                return vars(base)[self._name]
        return self._method

    def __get__(self, instance: object, owner: type) -> Any:
        found = self._find(owner)
        if instance is not None and self._name in vars(instance) and not hasattr(found, "__set__"):
            return vars(instance)[self._name]
        return found.__get__(instance, owner) if hasattr(found, "__get__") else found

    def __set__(self, instance: object, value: object) -> None:
        found = self._find(type(instance))
        if hasattr(found, "__set__"):
            found.__set__(instance, value)
        else:
            vars(instance)[self._name] = value

    def __delete__(self, instance: object) -> None:
        found = self._find(type(instance))
        if hasattr(found, "__delete__"):
            found.__delete__(instance)
        elif self._name in vars(instance):
            del vars(instance)[self._name]
        else:
            raise AttributeError(self._name)


def mixins_override(*names: str) -> Callable[[_Class], _Class]:
    """Decorate a class, so that any other base of a subclass overrides its methods `names`."""

    def decorate(kind: _Class) -> _Class:
        for name in names:
            setattr(kind, name, _Fallback(kind, name))
        return kind

    return decorate
