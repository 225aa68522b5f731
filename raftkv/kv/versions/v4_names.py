"""The lengths of names that entries up to version 4 accept."""

from collections.abc import Iterable, Sequence
from typing import Final

from raftkv.kv.replies import fail

MAX_NAME_BYTES: Final = 64 << 10
"""The longest key, hash field or member."""

_STORED_NAMES: Final = {
    **dict.fromkeys(("hset", "hmset"), ("field", slice(2, None, 2))),
    **dict.fromkeys(("hsetnx", "hincrby", "hincrbyfloat", "raftkv.hcas"), ("field", slice(2, 3))),
    **dict.fromkeys(("sadd", "zadd", "zincrby", "geoadd"), ("member", slice(2, None))),
    "pfadd": ("an element", slice(2, None)),
}
"""For each command that stores fields or members, what its error calls them, and the arguments that may be one."""


def check_keys(keys: Iterable[bytes]) -> None:
    """Raise `CommandError` if one of `keys` is too long for version 4."""
    _check("key", keys)


def check_stored_names(command: str, request: Sequence[bytes]) -> None:
    """Raise `CommandError` if `request` would store a field or member that is too long for version 4."""
    if command in _STORED_NAMES:
        what, places = _STORED_NAMES[command]
        _check(what, request[places])


def _check(what: str, names: Iterable[bytes]) -> None:
    if max(map(len, names), default=0) > MAX_NAME_BYTES:
        fail(f"{what} is longer than {MAX_NAME_BYTES} bytes")
