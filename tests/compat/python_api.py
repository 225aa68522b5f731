"""Describes Python classes and functions as data, and compares two descriptions. Runs on both the release and today's code."""

import dis
import enum
import importlib
import inspect
from inspect import Parameter

_PROTOCOLS = frozenset(
    f"__{name}__"
    for name in (
        "aenter", "aexit", "aiter", "anext", "await", "bool", "call", "contains", "delitem", "enter", "exit", "getitem", "ior", "iter",
        "len", "next", "reversed", "setitem",
    )
)  # fmt: skip
_POSITIONAL = (Parameter.POSITIONAL_ONLY.name, Parameter.POSITIONAL_OR_KEYWORD.name)
_VARIADIC = (Parameter.VAR_POSITIONAL.name, Parameter.VAR_KEYWORD.name)


def resolve(path):
    """What "module" or "module:name" names. Raises ImportError or AttributeError."""
    module, _, name = path.partition(":")
    found = importlib.import_module(module)
    return getattr(found, name) if name else found


def describe(value):
    """A function as its parameters, an enum member as its value, anything else as None."""
    if isinstance(value, enum.Enum):
        return {"value": repr(value.value)}
    try:
        parameters = list(inspect.signature(value).parameters.values())
    except (TypeError, ValueError):
        return None
    listed = [[one.name, one.kind.name, _default(one)] for one in parameters if one.name != "self"]
    return {"async": inspect.iscoroutinefunction(value), "parameters": listed}


def _default(parameter):
    if parameter.default is Parameter.empty:
        return None
    plain = isinstance(parameter.default, str | bytes | int | float | tuple | None)
    return repr(parameter.default) if plain else "..."


def members(value):
    """The description of `value` under "()", and, for a class, of each public method and attribute under its name."""
    if not inspect.isclass(value):
        return {"()": describe(value) if inspect.isfunction(value) else None}
    own = [base for base in value.__mro__ if base.__module__.partition(".")[0] in ("raftkv", "collections")]
    found = {"()": None if issubclass(value, enum.Enum) else describe(value)}
    is_syncobj = hasattr(value, "_isLeader")  # PySyncObj documents methods with a leading underscore
    for base in own:
        found |= dict.fromkeys(name for name in _assigned(vars(base).get("__init__")) if not name.startswith("_"))
        for name in vars(base):
            if (
                not name.startswith("_")
                or name in _PROTOCOLS
                or (is_syncobj and not name.startswith(("__", "_SyncObj__")))
            ):
                found[name] = describe(getattr(value, name, None))
    return found


def _assigned(function):
    """The attributes that a constructor sets."""
    instructions = dis.get_instructions(inspect.unwrap(function)) if inspect.isfunction(function) else ()
    return [one.argval for one in instructions if one.opname == "STORE_ATTR"]


def breaks(old, new):
    """Why a call that worked with the description `old` fails or differs with `new`."""
    if old is None or old == new:
        return []
    if new is None or old.keys() != new.keys() or "value" in old or old["async"] != new["async"]:
        return [f"was {old}, is {new}"]
    findings, matched = [], []
    for place, (name, kind, default) in enumerate(old["parameters"]):
        now = _counterpart(place, name, kind, new["parameters"])
        matched.append(now)
        if now is None:
            findings.append(f"the parameter {name} is gone, renamed or in another place")
        elif default is not None and default != now[2]:
            findings.append(f"the default of {name} was {default}, is {now[2]}")
    added = [one for one in new["parameters"] if one not in matched]
    return findings + [
        f"the new parameter {name} is required"
        for name, kind, default in added
        if not default and kind not in _VARIADIC
    ]


def _counterpart(place, name, kind, parameters):
    """The parameter that receives what a caller passed to the old one."""
    there = parameters[place] if place < len(parameters) else [None, None, None]
    match Parameter.__dict__[kind]:
        case Parameter.POSITIONAL_ONLY:
            return there if there[1] in _POSITIONAL else None
        case Parameter.POSITIONAL_OR_KEYWORD | Parameter.VAR_POSITIONAL:
            return there if there[1] == kind and (there[0] == name or kind in _VARIADIC) else None
        case Parameter.KEYWORD_ONLY:
            return next((one for one in parameters if one[0] == name and one[1] in (kind, _POSITIONAL[1])), None)
    return next((one for one in parameters if one[1] == kind), None)
