"""A client with a session that retries each command at any node of the abstract cluster until it knows the outcome.

It increments its own counter. Each reply must equal the command's sequence number, however often and wherever the
command was sent. The final value must be the last reply, or one more if an outcome is unknown.
"""

from collections import deque
from collections.abc import Callable

from raftkv.kv.replies import OK, Failure, Reply

_UNKNOWN = ("UNCERTAIN", "CLUSTERDOWN", "OVERLOADED")


class Line:
    """One connection of the client, with the sequence numbers that await replies."""

    def __init__(self, roamer: Roamer) -> None:
        self._roamer = roamer
        self._waiting: deque[int] = deque()

    def request(self, sequence: int) -> list[list[bytes]]:
        """Return the pipeline that sends `sequence`."""
        self._waiting.append(sequence)
        return [self._roamer.request(sequence)]

    def answered(self, replies: list[Reply]) -> None:
        """Record the next replies."""
        for reply in replies:
            self._roamer.heard(self._waiting.popleft(), reply)


class Roamer:
    """The client. `sequence` is the command whose outcome it is waiting for; 0 opens the session."""

    def __init__(self, number: int) -> None:
        self.id = -number
        """Its connection id on every node."""
        self.name = f"{number:032x}"
        self.key = f"roam:{number}"
        self.sequence = 0
        self.retried = 0
        self.wrong: list[str] = []
        self._asked: set[int] = set()

    def line(self) -> Line:
        """Open another connection."""
        return Line(self)

    def request(self, sequence: int) -> list[bytes]:
        """Return the request for the command `sequence`."""
        if sequence == 0:
            return f"RAFTKV.SESSION {self.name}".encode().split()
        self.retried += sequence in self._asked
        self._asked.add(sequence)
        return f"RAFTKV.ONCE {self.name} {sequence} {sequence - 1} INCR {self.key}".encode().split()

    def heard(self, sequence: int, reply: Reply) -> None:
        """Record a reply, which may be to a command that another node answered long ago."""
        if isinstance(reply, Failure) and reply.code in _UNKNOWN:
            return
        if isinstance(reply, Failure) and reply.code == "FORGOTTEN" and sequence < self.sequence:
            return
        if reply != (sequence or OK):
            self.wrong.append(f"command {sequence} on {self.key} was answered {reply!r}")
        self.sequence = max(self.sequence, sequence + 1)

    def complaints(self, final: Callable[[str], int]) -> list[str]:
        """Return the violations at the end of the run."""
        known = max(self.sequence - 1, 0)
        possible = known + (self.sequence in self._asked)
        found = list(self.wrong)
        if not known <= final(self.key) <= possible:
            found.append(
                f"{self.key} is {final(self.key)} in the end; {known} commands were answered and {possible} possible"
            )
        return found
