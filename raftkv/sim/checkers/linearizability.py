"""A linearizability checker (Herlihy and Wing, 1990) for histories of client operations.

The search is that of Wing and Gong (1993) with Lowe's memoization (2017). It appends one operation after another to a
total order that respects real time, and never revisits the same set of operations with the same state. The worst case
is exponential, so the number of visited states is limited. **A history that is undecided within the limit has not
passed.**

An operation with an unknown outcome may take effect at any time after it began, or never. Operations on different keys
are independent (locality), so each key is checked separately.

The checker knows nothing about nodes or logs. It sees only the results that clients received, and when.
"""

import enum
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, Protocol, TypeVar

from msgspec import Struct

State = TypeVar("State", bound=Hashable)

MAX_VISITED = 2_000_000
"""The default number of states to visit before a history is reported as undecided."""


class _Unknown(enum.Enum):
    UNKNOWN = "unknown"


UNKNOWN = _Unknown.UNKNOWN
"""The result of an operation whose outcome is unknown."""


class Call(Struct, frozen=True):
    """One operation of a client.

    `begin` and `end` are readings of one clock, in any unit. An operation with an unknown outcome has no `end`, and
    UNKNOWN as its `result`. Operations that certainly did not happen are left out of a history. `client` is only a
    label.
    """

    begin: float
    end: float | None
    operation: Any
    result: Any = UNKNOWN
    client: str = ""

    def __str__(self) -> str:
        end = "?" if self.end is None else f"{self.end:g}"
        result = "?" if self.result is UNKNOWN else self.result
        return f"[{self.begin:g}, {end}] {self.client} {self.operation} -> {result}"


class Model(Protocol[State]):
    """The sequential specification of the data."""

    @property
    def initial(self) -> State:
        """The state before the first operation."""

    def step(self, state: State, operation: Any, result: Any) -> tuple[bool, State]:
        """Return whether `operation` may give `result` in `state`, and the next state. UNKNOWN is always possible."""


class Verdict(enum.Enum):
    """The verdict of a check."""

    LINEARIZABLE = "linearizable"
    NOT_LINEARIZABLE = "not linearizable"
    UNDECIDED = "undecided"


class Finding(Struct, frozen=True):
    """The result of a check.

    `order` is a total order that explains the history or, on failure, the longest one found for a prefix. `stuck` then
    holds the operations of which one had to come next, although none could.
    """

    verdict: Verdict
    visited: int
    order: tuple[Call, ...] = ()
    stuck: tuple[Call, ...] = ()

    @property
    def ok(self) -> bool:
        """Whether the history was shown to be linearizable."""
        return self.verdict is Verdict.LINEARIZABLE

    def __str__(self) -> str:
        lines = [f"{self.verdict.value} ({self.visited} states visited)"]
        if not self.ok:
            lines += ["an order that explains the beginning ends with:", *(f"    {call}" for call in self.order[-10:])]
            lines += ["and none of these can come next:", *(f"    {call}" for call in self.stuck)]
        return "\n".join(lines)


class _Event:
    """The begin or end of an operation, in a doubly linked list. An operation with an unknown outcome has no end."""

    __slots__ = ("end", "next", "number", "previous")

    def __init__(self, number: int, end: _Event | None) -> None:
        self.number = number
        self.end = end
        """The matching end event. None for an end event, and for an operation without an end."""
        self.previous: _Event = self
        self.next: _Event | None = None


class _Search[State: Hashable]:
    """One search for a linearization of `history`."""

    def __init__(self, history: Sequence[Call], model: Model[State], max_visited: int) -> None:
        self._calls = history
        self._model = model
        self._max_visited = max_visited
        self._begins: set[int] = set()
        self._head = self._link()
        self._stack: list[tuple[_Event, State]] = []
        self._best: tuple[int, ...] = ()
        self._stuck: tuple[int, ...] = ()

    def _link(self) -> _Event:
        """Link all events in time order. At equal times begins come first, so that the operations are concurrent."""
        timed: list[tuple[float, bool, int, _Event]] = []
        for number, call in enumerate(self._calls):
            end = None if call.end is None else _Event(number, None)
            begin = _Event(number, end)
            self._begins.add(id(begin))
            timed.append((call.begin, False, number, begin))
            if end is not None and call.end is not None:
                timed.append((call.end, True, number, end))
        timed.sort(key=lambda item: item[:3])
        head = last = _Event(-1, None)
        for *_, event in timed:
            event.previous, last.next = last, event
            last = event
        return head

    def run(self) -> Finding:
        """Search depth-first, with backtracking."""
        calls, step, head = self._calls, self._model.step, self._head
        state, placed = self._model.initial, 0
        missing = sum(1 for call in calls if call.end is not None)
        seen: set[tuple[int, State]] = set()
        visited = 0
        event = head.next
        while missing:
            if event is not None and id(event) in self._begins:
                call = calls[event.number]
                possible, after = step(state, call.operation, call.result)
                known = (placed | 1 << event.number, after)
                if not possible or known in seen:
                    event = event.next
                    continue
                visited += 1
                if visited > self._max_visited:
                    return self._finding(Verdict.UNDECIDED, visited)
                seen.add(known)
                self._stack.append((event, state))
                placed, state = known
                missing -= call.end is not None
                self._unlink(event)
                event = head.next
            else:  # An operation ended before it was placed, or no candidate is left: backtrack.
                self._remember()
                if not self._stack:
                    return self._finding(Verdict.NOT_LINEARIZABLE, visited)
                event, state = self._stack.pop()
                placed ^= 1 << event.number
                missing += calls[event.number].end is not None
                self._relink(event)
                event = event.next
        return Finding(Verdict.LINEARIZABLE, visited, tuple(calls[each.number] for each, _ in self._stack))

    @staticmethod
    def _unlink(begin: _Event) -> None:
        """Unlink an operation's events from the list."""
        for event in (begin, begin.end):
            if event is not None:
                event.previous.next = event.next
                if event.next is not None:
                    event.next.previous = event.previous

    @staticmethod
    def _relink(begin: _Event) -> None:
        """Undo `_unlink`."""
        for event in (begin.end, begin):
            if event is not None:
                event.previous.next = event
                if event.next is not None:
                    event.next.previous = event

    def _remember(self) -> None:
        """Keep the longest order so far, and the operations that could not follow it."""
        if self._stuck and len(self._stack) <= len(self._best):
            return
        self._best = tuple(event.number for event, _ in self._stack)
        stuck: list[int] = []
        event = self._head.next
        while event is not None and id(event) in self._begins:
            stuck.append(event.number)
            event = event.next
        self._stuck = tuple(stuck)

    def _finding(self, verdict: Verdict, visited: int) -> Finding:
        calls = self._calls
        return Finding(
            verdict, visited, tuple(calls[each] for each in self._best), tuple(calls[each] for each in self._stuck)
        )


def check[State: Hashable](history: Sequence[Call], model: Model[State], max_visited: int = MAX_VISITED) -> Finding:
    """Check `history` against `model`.

    Args:
        history: The operations, in any order, starting from the model's initial state.
        model: The sequential specification.
        max_visited: The number of states to visit before giving up.

    Returns:
        A finding. The history is known to be linearizable only if the finding is `ok`.
    """
    return _Search(history, model, max_visited).run()


def check_by_key[State: Hashable](
    history: Iterable[Call], model: Model[State], key_of: Callable[[Any], Hashable], max_visited: int = MAX_VISITED
) -> dict[Hashable, Finding]:
    """Check the operations of each key separately. The history is linearizable if every part is; see `overall`.

    Args:
        history: The operations on all keys.
        model: The sequential specification of one key.
        key_of: Returns the key of an operation.
        max_visited: The number of states to visit for each key before giving up.

    Returns:
        The finding for each key.
    """
    parts: dict[Hashable, list[Call]] = {}
    for call in history:
        parts.setdefault(key_of(call.operation), []).append(call)
    return {key: check(part, model, max_visited) for key, part in parts.items()}


class StringKey:
    """The model of one string key.

    Operations are ("SET", key, value), ("GET", key), ("DEL", key) and ("INCR", key). Results are those of redis-py:
    True, bytes or None, and int.
    """

    initial: bytes | None = None

    def step(self, state: bytes | None, operation: tuple[str, ...], result: object) -> tuple[bool, bytes | None]:
        """See `Model`."""
        answer: object
        after: bytes | None
        match operation:
            case ("GET", _):
                answer, after = state, state
            case ("SET", _, value):
                answer, after = True, value.encode()
            case ("DEL", _):
                answer, after = int(state is not None), None
            case ("INCR", _):
                answer = int(state or b"0") + 1
                after = b"%d" % answer
            case _:
                raise ValueError(f"no model of {operation}")
        return result is UNKNOWN or (answer == result and type(answer) is type(result)), after
