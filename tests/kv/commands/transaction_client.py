"""A driver of the state machine that applies transactions."""

from raftkv.kv.batch import SessionBatch
from raftkv.kv.command import Command
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.commands.transactions import Revisions, Transaction
from raftkv.kv.replies import Reply
from tests.kv.driver import Driver, Request, arguments


def transaction(*requests: Request, watches: tuple[tuple[bytes, int], ...] = ()) -> Transaction:
    """What EXEC proposes."""
    return Transaction(watches, encode_commands([parse_request(arguments(request)) for request in requests]))


class Client(Driver):
    """A driver that applies transactions, and watches."""

    def do(self, *commands: Command) -> list[Reply]:
        """Apply commands in one group."""
        group = SessionBatch(0, self.session, self.next, self.next - 1, len(commands), encode_commands(commands))
        self.next += len(commands)
        [answer] = self.groups(group)
        assert answer.problem is None
        return answer.replies

    def watch(self, *keys: bytes) -> tuple[tuple[bytes, int], ...]:
        """What WATCH remembers."""
        revisions = self.machine.read(Revisions(keys))
        assert isinstance(revisions, list)
        return tuple(
            (key, revision) for key, revision in zip(keys, revisions, strict=True) if isinstance(revision, int)
        )
