"""Splits a pipeline into *runs*: consecutive reads, or consecutive writes with the point reads between them.

reads_between.py decides which reads those are. Reads after the last write need no log entry, and form the next run.

A short command such as SETBIT rewrites a chunk of a long string, or all of it if it is one row. All writes are applied
serially, so a run holds a limited number of such commands, and other clients' writes are applied in between.
"""

from collections.abc import Callable
from typing import Final

from raftkv.kv.command import MAX_KEY_BYTES, Command, Kind, Spec, Trait
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.strings import RewrittenBytes
from raftkv.kv.commands.table import SPECS, in_database, names_with, needed_version, parse_as, parse_request
from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.router.frontend.blocked_clients import blocking_in
from raftkv.node.router.frontend.reads_between import joins_writes
from raftkv.node.router.long_requests import LongRequest
from raftkv.node.router.overload.limits import REWRITTEN_BYTES
from raftkv.node.router.overload.reply_window import ReplyWindow, returns_values

EDITS: Final = names_with(Trait.EDITS_STRING)

SIMPLE_COMMANDS: Final[dict[bytes, Spec]] = {
    spelling: spec
    for name, spec in SPECS.items()
    if spec.kind is not Kind.CONNECTION
    and not spec.subcommands
    and "blocking" not in spec.flags
    and name.encode() not in EDITS
    for spelling in (name.encode(), name.upper().encode())
}
"""The reads and writes that need no special handling, by their upper-case and lower-case names."""

_MIN_UNIFORM_RUN: Final = 4
"""Fewer requests are parsed faster one by one."""


def collect_run(
    requests: list[list[bytes]],
    position: int,
    command: Command,
    draw: Callable[[], int],
    size_of: Callable[[Command], int],
    window: ReplyWindow,
    rewritten_bytes: int = 0,
    version: int = MACHINE_VERSION,
    database: int = 0,
    is_served: Callable[[list[bytes]], bool] | None = None,
) -> tuple[list[Command], int]:
    """Return the run that begins with `command`, and the updated `rewritten_bytes`.

    A run of writes ends with a write. It ends before a slow, long, blocking or invalid command, when `window` is full, and
    when `rewritten_bytes` reaches `REWRITTEN_BYTES`.

    Args:
        requests, position, command: the client's requests, where the run begins, and the parsed request there.
        draw: returns a random number, for commands that need one.
        size_of: estimates the bytes of a read's reply. If writes in flight enlarge it, the cost limits bound it.
        window: counts the writes that reply with stored values.
        rewritten_bytes: the size of the long strings that the client's writes in flight rewrite.
        version: the machine version in force. A command that needs a higher one ends the run.
        database: the database that the client has selected.
        is_served: in a sharded cluster, checks the slots of a request.
    """
    commands = [command]
    if counted := returns_values(requests[position]):
        window.add()
    is_edit = requests[position][0].lower() in EDITS
    if position + 1 == len(requests) and not is_edit:
        return commands, rewritten_bytes
    kind, end, edits = command.kind, 1, _Edits(size_of, rewritten_bytes, database)
    if is_edit:
        edits.add(requests[position])
    name, count = requests[position][0], len(requests[position])
    spec = None if database or type(command) is Once else SIMPLE_COMMANDS.get(name)  # these may wrap any command
    unlimited = not (counted or window.full or rewritten_bytes >= REWRITTEN_BYTES or version < MACHINE_VERSION)
    if spec is not None and unlimited and position == 0 and (uniform := _uniform_run(spec, requests, command)):
        return uniform, rewritten_bytes
    for request in requests[position + 1 :]:
        if edits.total_bytes >= REWRITTEN_BYTES or window.full or type(request) is LongRequest:
            break
        # A request like the first needs no table lookup or arity check.
        same_spec = spec if request[0] == name and len(request) == count else None
        try:
            command = parse_as(same_spec, request, draw) if same_spec else parse_request(request, draw, database)
            if version < MACHINE_VERSION and needed_version(command) > version:
                break
        except Exception:  # the request is parsed again, and the error reported, when it is dispatched
            break
        if is_served is not None and not is_served(request):
            break
        if same_spec is not None and type(command) is type(commands[0]) and not command.slow:
            commands.append(command)
            end = len(commands)
            if counted:
                window.add()
            continue
        if command.slow or blocking_in(command) is not None:
            break
        if command.kind is not kind:
            if not (kind is Kind.WRITE and joins_writes(request, command, len(commands) - end, size_of)):
                break
            commands.append(command)
        else:
            commands.append(command)
            end = len(commands)
            edits.add(request)
            if returns_values(request):
                window.add()
    return commands[:end], edits.total_bytes


def _uniform_run(spec: Spec, requests: list[list[bytes]], first: Command) -> list[Command] | None:
    """Parse a pipeline that repeats one command in one form, as bulk loads do. Return None for any other pipeline.

    `first` is the first request, already parsed. One attempt for each pipeline keeps the work linear. Slots are left
    to the state machine, whose check gives the same replies for commands with one key.
    """
    name, count, parse = requests[0][0], len(requests[0]), spec.parse
    has_one_key = spec.first_key == spec.last_key == 1 and not spec.counted_keys
    if len(requests) < _MIN_UNIFORM_RUN or not has_one_key or spec.random or first.slow or requests[-1][0] != name:
        return None
    if type(requests[0]) is LongRequest:  # each is parsed in a worker thread
        return None
    try:
        commands = [
            parse(each) for each in requests if each[0] == name and len(each) == count and len(each[1]) <= MAX_KEY_BYTES
        ]
    except Exception:  # the request is parsed again, and the error reported, when it is dispatched
        return None
    return commands if len(commands) == len(requests) and len({*map(type, commands)}) == 1 else None


class _Edits:
    """Sums the bytes of long strings that a run rewrites. Each key is looked up only once."""

    __slots__ = ("_database", "_size_of", "_sizes", "total_bytes")

    def __init__(self, size_of: Callable[[Command], int], total_bytes: int, database: int) -> None:
        self._database = database
        self._size_of = size_of
        self._sizes: dict[bytes, int] = {}
        self.total_bytes = total_bytes

    def add(self, request: list[bytes]) -> None:
        """Count `request`, if it edits a long string."""
        if request[0].lower() not in EDITS:
            return
        key = request[1]
        size = self._sizes.get(key)
        if size is None:
            size = self._sizes[key] = self._size_of(in_database(RewrittenBytes(key), self._database))
        if size > LONG_BYTES:
            self.total_bytes += size
