"""A leader with several clients, for the tests of blocking commands."""

from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import OK, Named, Reply
from tests.node.router.harness import RouterHarness

OTHER_SESSION = b"o" * 16
SESSION = "0123456789abcdef" * 2


class Node(RouterHarness):
    """A leader with five clients, and another node's client who pushes and pops through the log."""

    def __init__(self, **settings: int) -> None:
        super().__init__(**settings)
        self.others = 0
        self.lead()
        for number in range(2, 6):
            self.router.open(number, "")

    def run(self, *lines: str, connection: int = 1) -> list[Reply]:
        """Ask, and let everything be committed until nothing moves; what the connection was answered."""
        before = len(self.answers(connection))
        self.ask(*lines, connection=connection)
        self.settle()
        return self.answers(connection)[before:]

    def settle(self) -> None:
        """Commit until nothing is proposed any more."""
        self.flush()
        while self.replica.applied_index < len(self.replica.log):
            self.commit()

    def other(self, *lines: str) -> None:
        """A client of another node has written this: it is committed next, and nothing else is."""
        commands = [parse_request(line.encode().split()) for line in lines]
        group = SessionBatch(0, OTHER_SESSION, self.others + 1, self.others, len(commands), encode_commands(commands))
        self.others += len(commands)
        self.commit_groups(group)

    def attempts(self) -> int:
        """How many commands of this node are on their way."""
        return self.router.counts().in_flight


def numbered(number: int, command: str) -> str:
    """The request for a write of the session that `in_session` opens."""
    return f"RAFTKV.ONCE {SESSION} {number} {number - 1} {command}"


def in_session() -> Node:
    """A node, with a client's session."""
    node = Node()
    assert node.run(f"RAFTKV.SESSION {SESSION}", connection=5) == [OK]
    return node


def added(key: bytes, *entries: tuple[bytes, list[Reply]]) -> Named:
    """What XREAD answers of one stream."""
    return Named([(key, [[place, fields] for place, fields in entries])])
