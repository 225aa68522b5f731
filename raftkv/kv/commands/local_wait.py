"""The base of commands that wait until a read has something to report, and the argument checks that coordination
commands share."""

from collections.abc import Sequence
from typing import Annotated, ClassVar

from msgspec import Meta

from raftkv.errors import InvariantBroken
from raftkv.kv.arguments import INT64_MAX, parse_integer
from raftkv.kv.command import Read
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.replies import Reply, fail
from raftkv.kv.state.keyspace import Changes

Natural = Annotated[int, Meta(ge=0, le=INT64_MAX)]


class LocalWait(Blocking, frozen=True, array_like=True, gc=False):
    """Repeats the read `as_read()` whenever one of `sources` is signalled, until it answers something other than
    `nothing`.

    The read is correct on any replica, however far behind, because its request says what the client has seen already.
    So the node answers from its own state, and uses the log only when it is too busy for that.
    """

    since_version: ClassVar[int] = 2
    of: ClassVar[int] = 0
    shares: ClassVar[bool] = True
    any_replica: ClassVar[bool] = True
    grows = False

    def as_read(self) -> Read:
        raise InvariantBroken(f"{type(self).__name__} has no read")

    def apply(self, changes: Changes) -> Reply:
        return self.as_read().read(changes)


def number(data: bytes, what: str, least: int = 0, most: int = INT64_MAX) -> int:
    """The integer in `data`; fails the command, naming `what` and the range, if it is none or out of range."""
    found = parse_integer(data)
    if found is None or not least <= found <= most:
        fail(
            f"{what} must be an integer " + (f"of at least {least}" if most == INT64_MAX else f"from {least} to {most}")
        )
    return found


def bounded(data: bytes, what: str, most: int) -> bytes:
    """`data`; fails the command, naming `what` and the limit, if it is longer than `most` bytes."""
    if len(data) > most:
        fail(f"{what} has {len(data)} bytes; the limit is {most}")
    return data


def options(args: Sequence[bytes], *, flags: Sequence[bytes] = (), valued: Sequence[bytes] = ()) -> dict[bytes, bytes]:
    """Return the options by upper-case name. `flags` stand alone; each of `valued` is followed by its value."""
    found: dict[bytes, bytes] = {}
    words = iter(args)
    for word in map(bytes.upper, words):
        value = b"" if word in flags else next(words, None) if word in valued else None
        if value is None or word in found:
            fail("syntax error")
        found[word] = value
    return found
