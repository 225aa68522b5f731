"""`RequestOrder`: the state that orders the requests of one connection.

Only this module assigns that state. Other modules report events to it, and frontend/routes.py asks it whether the next
request may start. A request is named by its *ticket*, its number on the connection (connection.py).

Invariants:

- A read sees the earlier writes of its connection, and none of the later ones. So requests are in flight either in the
  log or outside it. The exception is a withdrawn read, which holds back the later writes (replicated/logged_reads.py).
- A write *covers* the requests that had arrived when it was issued. Its entry follows every write that was acknowledged
  before they arrived, so once it is applied they need no read index. The cover ends at a command that waits or acts
  outside the log, such as BLPOP, WAIT, SUBSCRIBE or PUBLISH, because later reads must be newer than that command.
- The undo history keeps the log, so `ShortRead`s take no more of it than the writes of their connection would alone.

A request on the fast path is its connection's only one, so it is not counted here.
"""

import enum
from typing import Final

from raftkv.node.router.overload.limits import REWRITTEN_BYTES
from raftkv.node.router.overload.reply_window import ReplyWindow

ENTRY_BYTES: Final = 128
"""About what a log entry takes on disk besides its commands. Two writes save this much by sharing an entry."""

MAX_LOGGABLE_BYTES: Final = 16 << 10
"""What a connection may save up for logging reads."""


class Wait(enum.Enum):
    """What a connection's next request waits for."""

    # Earlier requests of the connection.
    WRITES = "earlier writes, which it must see"
    READS = "earlier reads, which must not see a newer state than it does"
    WRITE_LIMIT = "earlier writes that return stored values or rewrite long strings, and have reached their limit"
    ANSWERS = "all earlier requests"
    DELIVERY = "the delivery of earlier replies, because it changes how replies are encoded"
    OUTCOME = "a write that may change its database or its permissions"
    MESSAGES = "a transaction that publishes, because the messages of a script would overtake it"
    BLOCKED = "a blocking command"
    CONVERSION = "the local commands of a transaction, which run in slices"
    CLOSING = "nothing, because the connection closes"

    # The node.
    LOOP_BUDGET = "the next loop iteration"
    PARSER = "the worker thread that parses it"
    PERMISSION = "the current users, or a long check of its permissions"
    VERSION = "the cluster to raise its machine version"
    FEATURE = "scripts, pub/sub or sharding to admit it"
    MEMORY = "memory for its transaction"
    REPLY_BUDGET = "other clients to read their replies"
    PUBLISH_BARRIER = "this node to apply the writes that were acknowledged before it"
    ELECTION = "a leader to report"
    CONDITION = "what the command asks for, such as the replicas of WAIT"


class RequestOrder:
    """What one connection has in flight, and what its next request waits for.

    Args:
        reply_window: limits the writes in flight that reply with stored values.
    """

    __slots__ = (
        "_reply_window",
        "awaits_arrival",
        "awaits_delivery",
        "awaits_outcome",
        "confirmations",
        "covered_until",
        "loggable_bytes",
        "logged_out",
        "next_write",
        "publishes_later",
        "reads_out",
        "rewritten_bytes",
        "unlogged_until",
    )

    def __init__(self, reply_window: ReplyWindow) -> None:
        self._reply_window = reply_window

        # Requests that are issued and not answered.
        self.logged_out = 0  # writes, and the reads that are logged among them
        self.reads_out = 0  # reads outside the log
        self.confirmations = 0  # of `reads_out`, the replies to SUBSCRIBE and UNSUBSCRIBE; pushes must follow them
        self.rewritten_bytes = 0  # the size of the long strings that the writes rewrite
        self.publishes_later = False  # a transaction may publish once it is answered

        self.loggable_bytes = 0  # what the writes have earned for logging reads

        # Tickets.
        self.covered_until = 0  # the newest write covers the requests before this one
        self.next_write = 0  # the write that was last found in the backlog
        self.unlogged_until = 0  # the reads before this one are not logged

        # The next request.
        self.awaits_arrival = False  # it is a read that can be logged if a write arrives
        self.awaits_delivery = False  # it waits until the earlier replies are delivered
        self.awaits_outcome = False  # its meaning depends on the outcome of a write

    # Questions.

    @property
    def idle(self) -> bool:
        """Whether every issued request has been answered."""
        return not (self.logged_out or self.reads_out)

    def write_wait(self) -> Wait | None:
        """Return what a write must wait for, if anything."""
        if self.reads_out:
            return Wait.READS
        if self.logged_out and (self.rewritten_bytes >= REWRITTEN_BYTES or self._reply_window.full):
            return Wait.WRITE_LIMIT
        return None

    def read_wait(self, *, is_local: bool) -> Wait | None:
        """Return what a read must wait for, if anything. It `is_local` if it accepts a state of any age."""
        if self.logged_out:
            return Wait.WRITES
        return Wait.READS if is_local and self.reads_out else None

    @property
    def only_confirms(self) -> bool:
        """Whether confirmations of SUBSCRIBE or UNSUBSCRIBE are in flight, and no reads."""
        return 0 < self.confirmations == self.reads_out

    def covers(self, ticket: int, count: int) -> bool:
        """Return whether an applied write covers the `count` requests from `ticket` on."""
        return not self.logged_out and ticket + count <= self.covered_until

    # Events: requests are issued.

    def writes_issued(self, count: int, size: int, covered_until: int) -> None:
        """Count writes of `size` bytes in all, which cover the requests before the ticket `covered_until`."""
        self.logged_out += count
        self.covered_until = covered_until
        if self.loggable_bytes < MAX_LOGGABLE_BYTES:
            self.loggable_bytes = min(self.loggable_bytes + size + ENTRY_BYTES, MAX_LOGGABLE_BYTES)

    def blocking_issued(self) -> None:
        """Count a blocking command, whose attempts are writes. Later reads must be newer than the end of its wait."""
        self.logged_out += 1
        self.end_cover()

    def reads_issued(self, count: int) -> None:
        """Count reads outside the log."""
        self.reads_out += count

    def reads_logged(self, count: int, size: int) -> None:
        """Count reads among the writes. They end the cover, because their entry may be newer than the last write's."""
        self.logged_out += count
        self.loggable_bytes -= size
        self.end_cover()

    def confirmation_delayed(self) -> None:
        """Count a SUBSCRIBE or UNSUBSCRIBE whose reply waits for the peers."""
        self.reads_out += 1
        self.confirmations += 1

    def left_fast_path(self, size: int, *, is_write: bool) -> None:
        """Count the unanswered request of `size` bytes that was on the fast path."""
        if is_write:
            self.rewritten_bytes = 0
            self.writes_issued(1, size, covered_until=0)
        else:
            self.reads_out = 1

    def run_collected(self, rewritten_bytes: int) -> None:
        """Note how many bytes of long strings the writes in flight rewrite, together with the next run."""
        self.rewritten_bytes = rewritten_bytes

    def context_may_change(self) -> None:
        """Note that the write being issued may change the database or the permissions of later requests."""
        self.awaits_outcome = True

    def transaction_publishes(self) -> None:
        """Note that the transaction being issued contains a PUBLISH."""
        self.publishes_later = True

    def end_cover(self) -> None:
        """Make the requests that have arrived need a read index again."""
        self.covered_until = 0

    # Events: requests are answered.

    def logged_answered(self, count: int) -> None:
        """Note the replies to writes or logged reads."""
        self.logged_out -= count
        if not self.logged_out:
            self.publishes_later = False

    def reads_answered(self, count: int) -> None:
        """Note the replies to reads outside the log."""
        self.reads_out -= count

    def reads_withdrawn(self, count: int) -> None:
        """Count logged reads as ordinary ones."""
        self.logged_answered(count)
        self.reads_issued(count)

    def confirmation_released(self) -> None:
        """Note that a delayed confirmation is about to be answered, like a read."""
        self.confirmations -= 1

    # Events: the next request begins or ends a wait.

    def write_found(self, ticket: int) -> None:
        """Note that only reads which can be logged precede the write with `ticket`."""
        self.next_write = ticket

    def write_not_found(self, *, may_arrive: bool) -> None:
        """Note that no write follows the next read closely enough, and whether one still `may_arrive`."""
        self.awaits_arrival = may_arrive

    def logging_declined(self) -> None:
        """Note that the reads before the next write cost too much to be logged."""
        self.unlogged_until = self.next_write

    def request_arrived(self) -> None:
        """End `awaits_arrival`."""
        self.awaits_arrival = False

    def delivery_needed(self) -> None:
        """Note that the next request changes how replies are encoded, so the earlier ones must leave first."""
        self.awaits_delivery = True

    def replies_delivered(self) -> None:
        """End `awaits_delivery`."""
        self.awaits_delivery = False

    def outcome_known(self) -> None:
        """End `awaits_outcome`."""
        self.awaits_outcome = False
