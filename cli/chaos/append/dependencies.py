"""The graph of which transactions must come before which, in any serial order that explains a history.

A transaction takes part if it committed, or if its outcome is unknown and one of its appends was read. There are four
kinds of dependency of B on A:

- write-write: B appended to a list after A.
- write-read: B read a list that ended with A's append.
- read-write, or anti-dependency: A read a list before B appended to it.
- real time: A was acknowledged before B began.

An append that nobody read comes after all that were read. The history is strictly serializable if and only if its lists
pass `rules` and this graph has no cycle.

The graph stays linear in size, because "all of these before all of those" goes through a junction, a vertex that is not
a transaction. Edges have no labels: `Dependencies.reason` works out the few that get reported.
"""

import enum
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

from raftkv_cli.chaos.append.explanation import show
from raftkv_cli.chaos.append.history import Key, Outcome, Transaction
from raftkv_cli.chaos.append.lists import ListHistory


class Dependency(enum.IntEnum):
    """The kinds of dependency. If two transactions have several, the lowest is reported."""

    WRITE_WRITE = enum.auto()
    WRITE_READ = enum.auto()
    READ_WRITE = enum.auto()
    REAL_TIME = enum.auto()


def effective(transactions: Iterable[Transaction], lists: Iterable[ListHistory]) -> list[Transaction]:
    """Return the transactions that are known to have taken effect."""
    seen = {history.writers[element] for history in lists for element in history.order}
    return [each for each in transactions if each.outcome is Outcome.OK or each in seen]


class Dependencies:
    """The graph of `transactions`, which are in the order of their invocations, from the `lists` that pass all rules.

    Attributes:
        transactions: Those that take part. Their indexes are their vertices, and all higher vertices are junctions.
        successors: For each vertex, those that must come after it.
    """

    def __init__(self, transactions: Sequence[Transaction], lists: Mapping[Key, ListHistory]) -> None:
        self.transactions = effective(transactions, lists.values())
        self.successors: list[list[int]] = [[] for _ in self.transactions]
        self._vertices = {transaction: vertex for vertex, transaction in enumerate(self.transactions)}
        self._lists = lists
        for history in lists.values():
            writers = [self._vertices[history.writers[element]] for element in history.order]
            self._add_write_write(writers)
            self._add_write_read(history, writers)
            self._add_read_write(history, writers)
            self._add_unread_appends(history, writers)
        self._add_real_time()

    def _add(self, before: int, after: int) -> None:
        if before != after:
            self.successors[before].append(after)

    def _junction(self, successors: list[int]) -> int:
        self.successors.append(successors)
        return len(self.successors) - 1

    def _add_write_write(self, writers: list[int]) -> None:
        for before, after in pairwise(writers):
            self._add(before, after)

    def _add_write_read(self, history: ListHistory, writers: list[int]) -> None:
        for read in history.reads:
            if read.found:
                self._add(writers[read.found - 1], self._vertices[read.reader])

    def _add_read_write(self, history: ListHistory, writers: list[int]) -> None:
        for read in history.reads:
            if read.found < len(writers):
                self._add(self._vertices[read.reader], writers[read.found])

    def _add_unread_appends(self, history: ListHistory, writers: list[int]) -> None:
        """Put the appends that nobody read after the last one that was read, and after the reads of the whole list."""
        vertices, order = self._vertices, set(history.order)
        unread = [vertices[each] for each, own in history.appends.items() if each in vertices and own[-1] not in order]
        if not unread:
            return
        readers = [vertices[read.reader] for read in history.reads if read.found == len(writers)]
        earlier = dict.fromkeys(writers[-1:] + readers)
        both = [vertex for vertex in unread if vertex in earlier]
        junction = self._junction(unread)
        for vertex in earlier.keys() - both:
            self._add(vertex, junction)
        if both:  # the junction would lead each of these back to itself; if there are two, one cycle is enough
            for vertex in unread:
                self._add(both[0], vertex)
            for vertex in both:
                self._add(vertex, both[0])

    def _add_real_time(self) -> None:
        """Chain junctions in time. An acknowledgement leads to the next one, which leads to the later invocations."""
        ends = sorted((each.end, vertex) for vertex, each in enumerate(self.transactions) if each.outcome is Outcome.OK)
        passed, latest = 0, None
        for vertex, transaction in enumerate(self.transactions):
            if passed < len(ends) and ends[passed][0] < transaction.begin:
                previous, latest = latest, self._junction([])
                if previous is not None:
                    self._add(previous, latest)
                while passed < len(ends) and ends[passed][0] < transaction.begin:
                    self._add(ends[passed][1], latest)
                    passed += 1
            if latest is not None:
                self._add(latest, vertex)

    def reason(self, a: Transaction, b: Transaction, a_name: str, b_name: str) -> tuple[Dependency, str]:
        """Return why `a` must come before `b`, which follows it in the graph."""
        reasons = [(Dependency.REAL_TIME, f"{a_name} was acknowledged before {b_name} began")]
        for key in dict.fromkeys(operation.key for operation in a.operations):
            if key in self._lists:
                reasons += _reasons(key, self._lists[key], a, b, a_name, b_name)
        return min(reasons)


def _reasons(
    key: Key, history: ListHistory, a: Transaction, b: Transaction, a_name: str, b_name: str
) -> Iterable[tuple[Dependency, str]]:
    order = history.order
    positions = {element: at for at, element in enumerate(order)}
    a_first = history.appends[a][0] if a in history.appends else None
    b_last = history.appends[b][-1] if b in history.appends else None
    b_position = len(order) if b_last is None else positions.get(b_last, len(order))
    if a_first is not None and b_last is not None and positions.get(a_first, len(order)) < b_position:
        appended = f"{a_name} appended {a_first} to list {key}"
        if history.longest is not None:
            shown = show(order, min(b_position, len(order) - 1) if b_last in positions else positions[a_first])
            has = "that order" if b_last in positions else f"{a_first} but not {b_last}"
            proof = f"the read {shown} on line {history.longest.reader.line} has {has}"
            yield Dependency.WRITE_WRITE, f"{appended} before {b_name} appended {b_last}: {proof}"
    for read in history.reads:
        if read.reader is b and read.found and history.writers[element := order[read.found - 1]] is a:
            yield Dependency.WRITE_READ, f"{b_name} read {element} in list {key}, which {a_name} appended"
        if read.reader is a and b_last is not None and read.found <= b_position:
            missed = next(each for each in history.appends[b] if positions.get(each, len(order)) >= read.found)
            yield Dependency.READ_WRITE, f"{a_name} read list {key} without {missed}, which {b_name} appended"
