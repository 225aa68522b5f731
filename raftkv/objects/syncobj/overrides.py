"""Checks, at construction, that the methods which a program overrides will be called.

PySyncObj's replication code does not run, so an override of one of its private methods would silently do nothing. Such
an override is refused, unless skipping it cannot change what the program does.
"""

import dis
import inspect
from collections.abc import Collection
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.support.events import event_logger

_LOGGING_NAMES: Final = frozenset(
    {"print", "logging", "logger", "_logger", "log", "_log", "getLogger", "__name__", "format"}
    | {"debug", "info", "warning", "error"}
)
_EFFECTS: Final = ("JUMP", "RAISE", "STORE_ATTR", "STORE_SUBSCR", "STORE_GLOBAL", "STORE_DEREF", "DELETE")
"""Parts of the names of the instructions that branch or change something."""

_events = event_logger()


def is_overridden(instance: object, base: type, name: str) -> bool:
    """Return whether `instance` has another method `name` than `base`."""
    return inspect.getattr_static(instance, name, None) is not inspect.getattr_static(base, name, None)


def check_overrides(kind: type, base: type, never_called: Collection[str], advice: str) -> None:
    """Check the methods with which `kind` overrides those of `base` that are `never_called`.

    Raises:
        InvalidSettings: One of them does more than log and call the original. The message ends with `advice`.
    """
    refused = []
    for name in sorted(never_called):
        overrides = [vars(one)[name] for one in kind.__mro__[: kind.__mro__.index(base)] if name in vars(one)]
        if not all(_only_delegates(method, name, kind) for method in overrides):
            refused.append(name)
        elif overrides:
            _events.warning("override_not_called", method=f"{kind.__name__}.{name}")
    if refused:
        raise InvalidSettings(
            f"{kind.__name__} overrides {', '.join(refused)}, which raftkv would never call: {advice}"
        )


def _only_delegates(method: object, name: str, kind: type) -> bool:
    """Return whether `method` calls the original unconditionally, and at most logs besides."""
    if not inspect.isfunction(method):
        return False
    code = method.__code__
    allowed = {"super", name, *_LOGGING_NAMES, *(one.__name__ for one in kind.__mro__)}
    return (
        name in code.co_names
        and allowed.issuperset(code.co_names)
        and {"__class__", *allowed}.issuperset(code.co_freevars)
        and not any(effect in step.opname for step in dis.get_instructions(code) for effect in _EFFECTS)
    )
