"""Parses requests with very many arguments in a worker thread.

Parsing a million scores or stream IDs takes seconds, which on the event loop would cause an election. Such a request
waits at the head of its connection until its command is ready.
"""

from collections.abc import Callable
from typing import Any, Final

from raftkv.kv.acl.check import Denial
from raftkv.kv.acl.users import DEFAULT, User
from raftkv.kv.command import Command, ConnectionCommand
from raftkv.kv.commands.table import needed_version, parse_request
from raftkv.kv.replies import Failure, fail
from raftkv.kv.scripts.requests import for_user
from raftkv.kv.versions import FIRST_VERSION
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import RunInBackground

MAX_INLINE_ARGUMENTS: Final = 65_536
"""A request with more arguments is long."""

MAX_LOCAL_ARGUMENTS: Final = 131_072
"""The most arguments of a local command such as SUBSCRIBE, which is executed on the event loop."""


def run_inline(work: Callable[[], Any], done: Callable[[Any], None]) -> None:
    """A `RunInBackground` for a router without threads."""
    try:
        result = work()
    except Exception as error:
        result = error
    done(result)


class LongRequest(list[bytes]):
    """The arguments of a long request, and the outcomes of checking and parsing them."""

    _started = False
    _outcome: Command | BaseException | None = None
    needed_version = FIRST_VERSION
    """The machine version that the parsed command needs."""
    checked_for: User | None = None
    objection: Denial | Failure | None = None
    """The outcome of the permission check for `checked_for` (users/long_checks.py)."""

    def is_parsed(self, connection: Connection, draw: Callable[[], int], background: RunInBackground) -> bool:
        """Return whether `command` may be called. If not, `connection` is dispatched again when it may."""
        if not self._started:
            self._started = True
            database, user = connection.next_database, connection.user or DEFAULT

            def done(outcome: Command | BaseException) -> None:
                self._outcome = outcome
                if not connection.closed:
                    connection.mark_dirty()

            background(lambda: self._parse(draw, database, user), done)
        return self._outcome is not None

    @property
    def parsed(self) -> Command | None:
        """The parsed command; None if the request is invalid."""
        return self._outcome if isinstance(self._outcome, Command) else None

    def command(self) -> Command:
        """Return the parsed command, or raise what `parse_request` raised."""
        if isinstance(self._outcome, Command):
            return self._outcome
        outcome, self._outcome, self._started = self._outcome, None, False  # its traceback refers to this request
        raise outcome or TypeError("the request has not been parsed")

    def _parse(self, draw: Callable[[], int], database: int, user: bytes) -> Command:
        command = parse_request(self, draw, database)
        if isinstance(command, ConnectionCommand) and len(self) > MAX_LOCAL_ARGUMENTS and command.name != "watch":
            fail(f"{command.name.upper()} has {len(self)} arguments; the limit is {MAX_LOCAL_ARGUMENTS}")
        self.needed_version = needed_version(command)
        return for_user(command, user) if user != DEFAULT else command
