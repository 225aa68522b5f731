"""Which requests of a pipeline are taken up together: a run of writes, with the reads between them, or a run of reads.

A read waits for the writes before it, and a write for the reads, so a pipeline in which they alternate would wait for one round after the
other. Therefore a quick read between two writes goes into the log with them, and is answered there, at its place; the replies to it are
kept for a retry like those to writes. It began before its entry did, so what it is told is never older than what was acknowledged by then.
Reads behind the last write go the way of all reads, which costs no log. So do those that would answer with long values: each node would
make these, and they would soon fill the entry (`kv/deferral.py`).

A short command may change a part of a long string, which is then written anew as a whole. The writes of all clients are applied one after
the other, so few of these are taken up at a time, and others have theirs applied in between.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.kv.command import Command, Kind, Spec
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.strings import Get
from raftkv.kv.commands.table import SPECS, needed_version, parse_as, parse_request
from raftkv.kv.cost_limits import LONG_BYTES
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.router.blocked_clients import blocking_in
from raftkv.router.overload.limits import REWRITTEN_BYTES
from raftkv.router.overload.reply_window import ReplyWindow, returns_values

POINT_READS: Final = frozenset(
    b"exists get getbit hexists hget hlen hmget hstrlen llen mget pttl scard sismember smismember".split()
    + b"strlen ttl type xlen zcard zmscore zscore".split()
)
"""Reads that look up what they name, and visit nothing else."""

_TELL_VALUES: Final = frozenset((b"get", b"hget", b"hmget", b"mget"))
"""Those of them whose replies may be long."""

EDITS: Final = frozenset((b"append", b"bitfield", b"setbit", b"setrange"))
"""Writes that change a part of the string at their first argument."""

SIMPLE_COMMANDS: Final[dict[bytes, Spec]] = {
    spelling: spec
    for name, spec in SPECS.items()
    if spec.kind is not Kind.CONNECTION
    and not spec.subcommands
    and "blocking" not in spec.flags
    and name.encode() not in EDITS
    for spelling in (name.encode(), name.upper().encode())
}
"""Reads and writes whose cost is that of one command, as most clients spell them."""

MAX_READS_BETWEEN_WRITES: Final = 16
"""So many reads in a row may stand between two writes. For more of them a round of their own is cheaper than the log."""


def collect_run(
    requests: list[list[bytes]],
    position: int,
    command: Command,
    draw: Callable[[], int],
    size_of: Callable[[Command], int],
    window: ReplyWindow,
    rewritten_bytes: int = 0,
    version: int = MACHINE_VERSION,
) -> tuple[list[Command], int]:
    """`command`, which is the request at `position`, and what is taken up with it of the requests that follow.

    Args:
        requests: what a client asks for, in its order.
        position: where the run begins.
        command: the request there.
        draw: draws a random number, for commands that need one.
        size_of: about how many bytes a read would answer at present. What is on its way may change that; then its entry bounds it.
        window: counts the writes of the run that reply with stored values; the run ends when it is full.
        rewritten_bytes: what the client's writes that are under way write anew of long strings.
        version: the machine version in force; a command that needs a higher one ends the run.

    Returns:
        Commands of one kind, or writes with quick reads between them, which end with a write. A slow or blocking command ends the run, and
        so does what is no command, which is met again at its turn. And what becomes of `rewritten_bytes`: at `REWRITTEN_BYTES` the run
        ends, and no write is to be taken up before it is answered.
    """
    commands = [command]
    if counted := returns_values(requests[position]):
        window.add()
    # most clients ask for one thing at a time
    if position + 1 == len(requests) and requests[position][0].lower() not in EDITS:
        return commands, rewritten_bytes
    kind = command.kind
    end = 1
    edits = _Edits(size_of, rewritten_bytes)
    edits.add(requests[position])
    name, count = requests[position][0], len(requests[position])
    spec = None if type(command) is Once else SIMPLE_COMMANDS.get(name)  # that may hold any other
    for request in requests[position + 1 :]:
        if edits.total_bytes >= REWRITTEN_BYTES or window.full:
            break
        # most are, and so have passed the table already
        alike = spec if request[0] == name and len(request) == count else None
        try:
            command = parse_request(request, draw) if alike is None else parse_as(alike, request, draw)
            if version < MACHINE_VERSION and needed_version(command) > version:
                break
        except Exception:  # the request is parsed again, and the error reported, when it comes first
            break
        if alike is not None and type(command) is type(commands[0]) and not command.slow:
            commands.append(command)
            end = len(commands)
            if counted:
                window.add()
            continue
        if command.slow or blocking_in(command) is not None:
            break
        if command.kind is not kind:
            read = request[0].lower()
            if kind is not Kind.WRITE or len(commands) - end == MAX_READS_BETWEEN_WRITES or read not in POINT_READS:
                break
            if read in _TELL_VALUES and size_of(command) > LONG_BYTES:
                break
            commands.append(command)
        else:
            commands.append(command)
            end = len(commands)
            edits.add(request)
            if returns_values(request):
                window.add()
    return commands[:end], edits.total_bytes


class _Edits:
    """Counts what is written anew of long strings. Each is measured once, however often it is changed."""

    __slots__ = ("_size_of", "_sizes", "total_bytes")

    def __init__(self, size_of: Callable[[Command], int], total_bytes: int) -> None:
        self._size_of = size_of
        self._sizes: dict[bytes, int] = {}
        self.total_bytes = total_bytes

    def add(self, request: list[bytes]) -> None:
        """A run has `request` too."""
        if request[0].lower() not in EDITS:
            return
        key = request[1]
        size = self._sizes.get(key)
        if size is None:
            size = self._sizes[key] = self._size_of(Get(key))
        if size > LONG_BYTES:
            self.total_bytes += size
