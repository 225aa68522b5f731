"""The fate of the commands of one call: what is sent now, what an answer means, what is sent again, and what is told in the end.

What always holds:

- An outcome is final. A command has one when it was answered, or when it is not known and never will be.
- A read may be sent at any time, and a write in a session as often as needed, for its number makes it happen once. Everything else is
  sent again only if every node that it was sent to said that it did not happen.
- Commands take effect in their order. What is sent together is writes and then reads: a read that comes before a write is answered before
  that leaves, since a read that had to be asked again would see the write. An answer to a read is dropped if a write before it has to be
  sent again.
- A large write that may still be on its way is not sent again, which would multiply it on a slow link. A small placeholder is sent under
  its number instead. The answer is the write's own if that was applied first; otherwise the write can never happen, and gets a new number.
- `Uncertain` is told of what may have happened, `Unavailable` and `Busy` only of what surely did not, and never will.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from raftkv.client.command import AnyCommand, Kind
from raftkv.client.policies import Policy
from raftkv.client.replies import Answer, encode_request
from raftkv.client.session import Session
from raftkv.client.view import PLAIN, View
from raftkv.errors import Busy, ProtocolError, RaftkvError, Refused, ReplyError, Unavailable, Uncertain, UnderReplicated

MOST_COMMANDS: Final = 512
"""Commands that are sent together; below the number of replies that a session keeps."""
MOST_BYTES: Final = 1 << 20
"""Where the bytes that are sent together end; one larger command goes alone."""

REFUSALS: Final = frozenset({"CLUSTERDOWN", "OVERLOADED", "LOADING"})
"""Codes of errors that say that nothing happened and that it may be tried again."""

UNDER_REPLICATED: Final = "UNDERREPLICATED"
"""The code of the error that says that a write has happened, and too few have it yet."""

_UNREADABLE: Final = "ERR Protocol error"
"""How the error begins behind which a node reads nothing more, and closes the connection: a request is too large, for example."""

_CONDITIONS: Final = frozenset({b"NX", b"XX", b"GET", b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"})
"""Options of SET with which it is not answered OK whatever the state is."""

_PLACEHOLDER: Final = "raftkv.placeholder"
"""Not a command. In a session it uses up a number, and the stored answer is an error that names it."""

_OPEN: Final = object()


class _Item:
    """One command of the call. `number` is its place in the session, `sent` whether an answer is awaited, `floating` whether it may
    happen without another request."""

    __slots__ = ("command", "floating", "number", "outcome", "sent")

    def __init__(self, command: AnyCommand) -> None:
        self.command = command
        self.number: int | None = None
        self.sent = False
        self.floating = False
        self.outcome: object = _OPEN

    @property
    def open(self) -> bool:
        """Whether there is no outcome yet."""
        return self.outcome is _OPEN


class Call:
    """The commands of one call and their outcomes, in order.

    Args:
        commands: what to do; their kinds are known.
        session: where writes are numbered, None where nodes have no sessions.
        view: what is asked for beyond them.
        policy: how the call is spread over the nodes, None if it is for the leader.
    """

    def __init__(
        self, commands: Sequence[AnyCommand], session: Session | None, view: View = PLAIN, policy: Policy | None = None
    ) -> None:
        self.view = view
        self.policy = policy
        self._items = [_Item(command) for command in commands]
        self._session = session
        self._sent: list[_Item] = []
        self._first = 0
        self.refusal: ReplyError | None = None
        """The last refusal."""
        self.elsewhere = False
        """Whether the last answers say that another node is to be asked."""

    @property
    def over(self) -> bool:
        """Whether every command has its outcome."""
        items = self._items
        while self._first < len(items) and not items[self._first].open:
            self._first += 1
        return self._first == len(items)

    @property
    def floats(self) -> bool:
        """Whether something without an outcome may happen although nothing more is sent."""
        return any(item.open and item.floating for item in self._items)

    @property
    def begun(self) -> bool:
        """Whether anything has an outcome, or may happen: then an error is not that of the whole call."""
        return any(not item.open or item.floating for item in self._items)

    @property
    def repeatable(self) -> bool:
        """Whether what `next_request` returned last can be sent again when no answer comes, and it is known how long that may take."""
        return all(self._may_repeat(item) and (item.command.kind is not Kind.BLOCKING or item.command.waits_s) for item in self._sent)

    @property
    def reads(self) -> bool:
        """Whether anything that `next_request` returned last may read."""
        return any(not item.command.kind.changes_keys for item in self._sent)

    @property
    def writes(self) -> bool:
        """Whether anything of it may write."""
        return any(not item.command.kind.harmless for item in self._sent)

    @property
    def waits_s(self) -> float:
        """How many seconds what `next_request` returned last would wait if it had the time."""
        return sum(item.command.waits_s for item in self._sent)

    def without_sessions(self) -> None:
        """The nodes have no sessions."""
        self._session = None

    @property
    def needs_session(self) -> bool:
        """Whether a write is next and its session is not open."""
        if self._session is None or self._session.opened or self.over:
            return False
        return self._items[self._first].command.kind.changes_keys

    # Sending.

    def next_request(self, wait_s: float = 0.0) -> tuple[bytes, int]:
        """What to send now, and how many answers it has; a command that waits may do so for `wait_s` seconds at most."""
        sent: list[_Item] = []
        parts: list[bytes] = []
        size = 0
        floor: int | None = None
        for item in islice(self._items, self._first, None):
            if not item.open:
                continue
            if sent and (len(sent) == MOST_COMMANDS or not _follows(sent[-1].command.kind, item.command.kind)):
                break
            if size and size + sum(map(len, item.command.args)) > MOST_BYTES:
                break
            args = item.command.args_within(wait_s)
            if self._session is not None and item.command.kind.changes_keys and not self._is_early(item.command):
                if item.number is None:
                    item.number = self._session.number()
                if floor is None:
                    floor = item.number - 1
                if self._needs_placeholder(item):
                    item.sent, self._sent = True, [item]
                    return self._session.once(item.number, floor, (_PLACEHOLDER.encode(),)), 1
                data = self._session.once(item.number, floor, args)
            else:
                data = encode_request(args)
            item.sent = True
            sent.append(item)
            parts.append(data)
            size += len(data)
        self._sent = sent
        return b"".join(parts), len(sent)

    def _needs_placeholder(self, item: _Item) -> bool:
        """Whether `item` is a large write that may still happen. Such a write is sent alone, so no later command has a number yet. Where
        all nodes must have a write, UNDERREPLICATED would not say which of the two was applied."""
        command = item.command
        return item.floating and command.kind is Kind.WRITE and self.view.writes != "all" and sum(map(len, command.args)) > MOST_BYTES

    def _is_early(self, command: AnyCommand) -> bool:
        """Whether `command` is acknowledged by the leader's disk alone. That is for what is answered OK whatever the state is, as no write
        is that has a number: the state may know no such session, or have applied the number before. And it is for a command that is alone
        in its call: one that was refused is sent again, and without numbers it would take effect after those that stood behind it."""
        if self.view.writes != "leader" or len(self._items) > 1:
            return False
        conditions = {argument.upper() for argument in command.args[3:]} & _CONDITIONS
        return command.name in ("MSET", "SETEX", "PSETEX") or (command.name == "SET" and not conditions)

    def _may_repeat(self, item: _Item) -> bool:
        return item.command.kind.harmless or item.number is not None

    # Answers.

    def answered(self, answers: Sequence[Answer], *, broken: str | None = None) -> str | None:
        """The answers to the last request have come, or the first of them, if the connection then failed for the reason `broken`.

        Returns:
            Why something has to be sent again, if so.
        """
        problem = broken
        in_order = True
        self.elsewhere = False
        for item, answer in zip(self._sent, answers, strict=False):
            if not item.open or (item.command.kind.harmless and not in_order):
                continue
            self._answer(item, answer)
            if item.open:
                in_order = False
                problem = problem or f"a node answered {str(answer)[:200]}"
        unread = bool(answers) and _is_unreadable(answers[-1])
        self.elsewhere |= unread
        for item in self._sent[len(answers) :]:
            if unread:  # it surely did not happen this time
                continue
            if self._may_repeat(item):
                item.floating = not item.command.kind.harmless
            else:
                item.outcome = Uncertain(f"{broken}; {item.command.name} may have happened")
        for item in self._sent:
            item.sent = False
        self._sent = []
        return problem

    def _answer(self, item: _Item, answer: Answer) -> None:
        if not isinstance(answer, ReplyError):
            item.outcome = shaped(item.command, answer)
            return
        code = answer.code
        in_session = self._session is not None and item.command.kind.changes_keys
        if code in REFUSALS:
            self.refusal = answer
            self.elsewhere |= code != "OVERLOADED"
        elif code == "UNCERTAIN":
            if item.number is not None:
                item.floating = True
            elif not item.command.kind.harmless:
                item.outcome = Uncertain(str(answer))
            self.elsewhere |= not self._needs_placeholder(item)  # at the same node the placeholder cannot overtake the write
        elif self._needs_placeholder(item) and str(answer).startswith(f"ERR unknown command '{_PLACEHOLDER}'"):
            item.number, item.floating = None, False
        elif code == UNDER_REPLICATED:
            item.outcome = UnderReplicated(str(answer))
        elif code == "FORGOTTEN" and in_session:
            item.outcome = Uncertain(str(answer))
        elif code == "NOSESSION" and in_session:
            if item.number is not None:  # else it was lost with one before it
                self._lose_session()
        elif code == "GAP" and in_session:
            if item is self._lowest():  # a number below was used up without a trace, so the session can never go on
                self._lose_session()
        else:
            item.outcome = answer

    def _lowest(self) -> _Item | None:
        """The first command that has a number and no outcome."""
        return next((item for item in islice(self._items, self._first, None) if item.open and item.number is not None), None)

    def _lose_session(self) -> None:
        """Nothing can be applied in the session any more. What may have been applied stays open for ever; the rest begins anew."""
        if self._session is None:
            return
        for item in self._items:
            if item.open and item.number is not None:
                item.number = None
                if item.floating:
                    item.outcome = Uncertain(f"the session was lost while the outcome of {item.command.name} was not known")
        self._session.renew()

    # The end.

    def refuse(self, error: RaftkvError) -> None:
        """Nothing more is sent: `error` is the outcome of all that have none, which surely did not happen."""
        for item in self._items:
            if item.open:
                item.outcome = error

    def give_up(self, reason: str) -> None:
        """There is no more time: every command gets the outcome that is true now."""
        late: type[RaftkvError] = Busy if self.refusal is not None and self.refusal.code == "OVERLOADED" else Unavailable
        for item in self._items:
            if item.open and item.floating:
                item.outcome = Uncertain(f"{reason}; {item.command.name} may have happened, or may yet")
            elif item.open:
                item.outcome = late(f"{reason}; {item.command.name} did not happen")
        self.settle()

    def settle(self) -> None:
        """The call ends, in whatever way: leave the session so that the next call can go on in it, or leave it behind."""
        if self._session is None:
            return
        unused: list[int] = []
        for item in self._items:
            if item.number is None or not (item.open or isinstance(item.outcome, Refused | Uncertain)):
                continue
            if item.floating or item.sent or isinstance(item.outcome, Uncertain):
                self._session.renew()
                return
            unused.append(item.number)
        if unused:
            self._session.give_back(min(unused))

    @property
    def outcomes(self) -> list[Any]:
        """The outcome of each command: what its method returns, or the error to raise."""
        return [item.outcome for item in self._items]


def _is_unreadable(answer: Answer) -> bool:
    return isinstance(answer, ReplyError) and str(answer).startswith(_UNREADABLE)


def _follows(before: Kind, after: Kind) -> bool:
    """Whether a command may be sent before the one before it has been answered."""
    if before is Kind.BLOCKING:
        return False
    return before is after or (after.harmless and (before is Kind.WRITE or before.harmless))


def shaped(command: AnyCommand, answer: Answer) -> object:
    """What the method of `command` returns for `answer`, or the error to raise. What was answered has happened, also when the answer does
    not fit: where that has an effect, the error must not say that nothing did."""
    try:
        return command.shape(answer)
    except ProtocolError as error:
        return error if command.kind.harmless else Uncertain(f"{error}; {command.name} may have happened")
