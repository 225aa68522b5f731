"""Keeps a script from running twice when its client gives up during a stall and sends it again.

A script is *abandoned* if its client has hung up while it may still take effect. A queued script that equals an
abandoned one may be its resend, or the call of another client. So it waits until that outcome is known, and is refused
if the abandoned script becomes overdue first. A refused script is never run.

Two scripts are equal if their code, keys, arguments, database and user are. A script is overdue once it is older than
`request_timeout_ms`. The equal script then gets UNCERTAIN, and so do the writes that were queued with it in one pipeline.

A resent script still runs twice, as INCR would, if it goes to another node or to the successor of a replaced instance,
or if the stall ends before the resend is refused.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec import structs

from raftkv.kv.command import Command
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.replies import Failure
from raftkv.kv.stored_scripts.script_cache import sha1_of
from raftkv.node.router.replicated.pops import scripts_in

RESENT: Final = Failure(
    "UNCERTAIN", "a client sent the same script and then hung up; that call may still happen, so this one was not run"
)

MAX_ABANDONED: Final = 10_000
"""Beyond this many, the oldest script is forgotten."""

type Deadline = Callable[[], int | None]
"""Returns the time at which a script is overdue, or None once its outcome is known."""


def _digests(commands: Iterable[Command]) -> Iterator[bytes]:
    """Identify each script without what differs in a resend: the random seed, and EVAL in place of EVALSHA."""
    for command in commands:
        for script in scripts_in(command):
            yield sha1_of(encode_commands([structs.replace(script, source=None, seed=0)]))


class AbandonedScripts:
    """The abandoned scripts of one node."""

    def __init__(self) -> None:
        self.deadlines: dict[bytes, Deadline] = {}
        """By digest. It is empty unless a client has recently hung up."""

    def add(self, commands: Iterable[Command], deadline: Deadline) -> None:
        """Note that the client of `commands` has hung up."""
        for digest in _digests(commands):
            if self._deadline_ms(digest) is None:
                self.deadlines[digest] = deadline
            if len(self.deadlines) > MAX_ABANDONED:
                del self.deadlines[next(iter(self.deadlines))]

    def repeats(self, commands: Iterable[Command], overdue_at_ms: int | None = None) -> bool:
        """Return whether `commands` repeat an abandoned script; with `overdue_at_ms`, one that is overdue by then."""
        return any(
            (deadline_ms := self._deadline_ms(digest)) is not None
            and (overdue_at_ms is None or deadline_ms <= overdue_at_ms)
            for digest in _digests(commands)
        )

    def forget_settled(self) -> None:
        """Forget the scripts whose outcome is known."""
        self.deadlines = {digest: deadline for digest, deadline in self.deadlines.items() if deadline() is not None}

    def _deadline_ms(self, digest: bytes) -> int | None:
        return self.deadlines[digest]() if digest in self.deadlines else None
