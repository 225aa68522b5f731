"""The commands that concern all groups, and how the replies of the groups combine."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from raftkv.client.command import AnyCommand
from raftkv.errors import ReplyError

CURSOR_BITS: Final = 64
"""A SCAN cursor holds the first slot of a group's range, and in this many low bits that group's own cursor."""

Combine = Callable[[list[Any]], Any]


def _first(replies: list[Any]) -> Any:
    return next((reply for reply in replies if reply is not None), None)


def lacks_library(reply: object) -> bool:
    """Return whether FUNCTION DELETE found nothing in a group. It goes on, because another may have the library."""
    return isinstance(reply, ReplyError) and str(reply) == "ERR Library not found"


READS: Final[dict[bytes, Combine]] = {
    b"DBSIZE": sum,
    b"KEYS": lambda replies: [key for reply in replies for key in reply],
    b"RANDOMKEY": _first,  # the groups are visited in random order
    b"SCRIPT EXISTS": lambda replies: [min(flags) for flags in zip(*replies, strict=True)],
}
CHANGES: Final[dict[bytes, Combine]] = {
    b"ACL DELUSER": max,
    b"ACL SETUSER": _first,
    b"CONFIG SET": _first,
    b"FLUSHALL": _first,
    b"FLUSHDB": _first,
    b"FUNCTION DELETE": lambda replies: min(replies, key=lacks_library),
    b"FUNCTION FLUSH": _first,
    b"FUNCTION LOAD": _first,
    b"FUNCTION RESTORE": _first,
    b"SCRIPT FLUSH": _first,
    b"SCRIPT LOAD": _first,
}
FIRST_WORDS: Final = frozenset(name.split()[0] for name in (b"SCAN", *READS, *CHANGES))
_OF_ONE_DATABASE: Final = frozenset({b"DBSIZE", b"FLUSHDB", b"KEYS", b"RANDOMKEY", b"SCAN"})


def name_of(command: AnyCommand, database: int) -> bytes | None:
    """Return SCAN or a key of `READS` or `CHANGES` if `command` concerns all groups, and otherwise None."""
    args = command.args
    name = args[0].upper()
    if name not in FIRST_WORDS:
        return None
    if name in _OF_ONE_DATABASE:
        return None if database else name
    if name != b"FLUSHALL":
        name = b" ".join(args[:2]).upper()
    if name == b"CONFIG SET" and b"notify-keyspace-events" not in map(bytes.lower, args[2::2]):
        return None
    return name if name in READS or name in CHANGES else None


def cursor_in(args: Sequence[bytes]) -> tuple[int, int] | None:
    """Return the slot and the group's cursor in the arguments of SCAN; None if the node will reject them."""
    if len(args) < 2 or not args[1].isdigit() or len(args[1]) > 30:
        return None
    return divmod(int(args[1]), 1 << CURSOR_BITS)
