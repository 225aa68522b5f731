"""RAFTKV.REVISIONS and RAFTKV.EXEC: a transaction in a single request, which a client can retry on any node.

::

    RAFTKV.REVISIONS key [key …]                                  the revisions that WATCH would record
    RAFTKV.EXEC watches [key revision …] [count arg [arg …] …]    `watches` pairs, then each command after its length

The state of WATCH and MULTI belongs to a connection and is lost with it. Here the client holds that state: it reads the
revisions of the keys that its transaction depends on, and sends them with the commands. The request therefore means the
same wherever and whenever it is sent. Wrapped in RAFTKV.ONCE, it has one effect and one reply however often it is
retried.

The server never re-reads revisions on the client's behalf. If any command fails to parse, nothing is applied and its
error is the reply. Commands that MULTI forbids, and commands about the connection or the node, are refused.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.kv.arguments import parse_integer
from raftkv.kv.command import MAX_KEY_BYTES, Command, Kind, Spec
from raftkv.kv.commands.transactions import Revisions, Transaction
from raftkv.kv.replies import fail

Draw = Callable[[], int]
Parse = Callable[[Sequence[bytes], Draw], tuple[Spec, Command]]

_WRAPPERS: Final = (b"RAFTKV.EXEC", b"RAFTKV.ONCE")
"""The commands that contain other commands."""

_CALLED: Final = "RAFTKV.EXEC is called with how many keys are watched, these with their revisions, and each command behind its length"


def _counted(arg: bytes, most: int) -> int:
    number = parse_integer(arg)
    if number is None or not 0 <= number <= most:
        fail(_CALLED)
    return number


def _watches(args: Sequence[bytes]) -> tuple[tuple[bytes, int], ...]:
    """Parse alternating keys and revisions."""
    watches: list[tuple[bytes, int]] = []
    for key, text in zip(args[::2], args[1::2], strict=True):
        revision = parse_integer(text)
        if revision is None:
            fail(_CALLED)
        if len(key) > MAX_KEY_BYTES:
            fail(f"key is longer than {MAX_KEY_BYTES} bytes")
        watches.append((key, revision))
    return tuple(watches)


def specs(parse: Parse, encode: Callable[[Sequence[Command]], bytes]) -> tuple[Spec, ...]:
    """Return the table entries of these commands. The table passes in its own functions, to avoid an import cycle.

    Args:
        parse: parses a nested request, and returns its spec and command.
        encode: encodes a list of commands.
    """

    def member(args: Sequence[bytes], draw: Draw) -> Command:
        if (name := args[0].upper()) in _WRAPPERS:  # check before parsing, which would recurse without bound
            fail(f"{name.decode()} can be no part of RAFTKV.EXEC")
        spec, command = parse(args, draw)
        if spec.kind is Kind.CONNECTION or "no_multi" in spec.flags:
            fail(f"{spec.name.upper()} can be no part of RAFTKV.EXEC")
        return command

    def parse_exec(args: Sequence[bytes], draw: Draw = lambda: 0) -> Command:
        position = 2 + 2 * _counted(args[1], (len(args) - 2) // 2)
        watches = _watches(args[2:position])
        members: list[Command] = []
        while position < len(args):
            count = _counted(args[position], len(args) - position - 1)
            if count == 0:
                fail(_CALLED)
            members.append(member(args[position + 1 : position + 1 + count], draw))
            position += 1 + count
        return Transaction(watches, encode(members))

    return (
        Spec(
            name="raftkv.exec",
            arity=-2,
            kind=Kind.WRITE,
            parse=parse_exec,
            random=True,
            compose=parse_exec,
            summary="Execute commands together, if keys still have the revisions that they had",
            group="transactions",
            flags=("write", "denyoom", "noscript", "no_multi", "movablekeys"),
        ),
        Spec(
            name="raftkv.revisions",
            arity=-2,
            kind=Kind.READ,
            parse=lambda args: Revisions(tuple(args[1:])),
            summary="Get the numbers that tell whether keys have changed",
            group="transactions",
            flags=("readonly", "noscript", "no_multi", "fast"),
            first_key=1,
            last_key=-1,
            step=1,
        ),
    )
