"""The parameters with which Redis is told how to keep small collections. Every element is a row here, so they change nothing.

They can be set all the same, where any other parameter is refused: they never change a reply to what is asked of data, and programs that
work with Redis, its own test suite among them, set them as a matter of course. A node remembers what they were set to until it stops, and
tells it. What cannot be a value is refused in Redis's words.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from raftkv.kv.arguments import INT64_MAX, parse_integer

_MEMORY: Final = re.compile(rb"([0-9]{1,127})(b|k|kb|m|mb|g|gb)?", re.IGNORECASE)
_UNITS: Final = {
    b"": 1,
    b"b": 1,
    b"k": 1000,
    b"kb": 1 << 10,
    b"m": 1000**2,
    b"mb": 1 << 20,
    b"g": 1000**3,
    b"gb": 1 << 30,
}


class _Parameter(Struct, frozen=True):
    default: int
    low: int
    high: int
    memory: bool = False

    def problem(self, value: int | None) -> str | None:
        """Why `value` is none; None when it is one."""
        if value is None:
            return "argument must be a memory value" if self.memory else "argument couldn't be parsed into an integer"
        if not self.low <= value <= self.high:
            return f"argument must be between {self.low} and {self.high} inclusive"
        return None


_ENTRIES: Final = (0, INT64_MAX)
_PARAMETERS: Final = {
    "hash-max-listpack-entries": _Parameter(512, *_ENTRIES),
    "hash-max-listpack-value": _Parameter(64, *_ENTRIES, memory=True),
    "hll-sparse-max-bytes": _Parameter(3000, *_ENTRIES, memory=True),
    "list-compress-depth": _Parameter(0, 0, 2**31 - 1),
    "list-max-listpack-size": _Parameter(-2, -(2**31), 2**31 - 1),
    "set-max-intset-entries": _Parameter(512, *_ENTRIES),
    "stream-node-max-bytes": _Parameter(4096, *_ENTRIES, memory=True),
    "stream-node-max-entries": _Parameter(100, *_ENTRIES),
    "zset-max-listpack-entries": _Parameter(128, *_ENTRIES),
    "zset-max-listpack-value": _Parameter(64, *_ENTRIES, memory=True),
}
_NAMES: Final = {
    **{name: name for name in _PARAMETERS},
    **{name.replace("listpack", "ziplist"): name for name in _PARAMETERS},
}
"""The parameters by their names, also those that they had before Redis 7."""


class Tuning:
    """What these parameters have been set to at this node."""

    def __init__(self) -> None:
        self._values = {name: parameter.default for name, parameter in _PARAMETERS.items()}

    def __contains__(self, name: str) -> bool:
        return name in _NAMES

    def told(self) -> dict[str, str]:
        """What CONFIG GET tells."""
        return {name: str(self._values[known]) for name, known in _NAMES.items()}

    def problem(self, name: str, data: bytes) -> str | None:
        """Why the parameter `name` cannot be set to `data`; None when it can."""
        parameter = _PARAMETERS[_NAMES[name]]
        return parameter.problem(_parse(parameter, data))

    def set(self, name: str, data: bytes) -> None:
        """Set the parameter `name` to `data`, of which `problem` knows no reason why not."""
        known = _NAMES[name]
        value = _parse(_PARAMETERS[known], data)
        if value is not None:
            self._values[known] = value


def _parse(parameter: _Parameter, data: bytes) -> int | None:
    if not parameter.memory:
        return parse_integer(data)
    found = _MEMORY.fullmatch(data)
    return None if found is None else int(found[1]) * _UNITS[(found[2] or b"").lower()]
