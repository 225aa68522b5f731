"""The anomalies that show in a single list, without a cycle of transactions.

A list that passes all `RULES` has these properties, on which `dependencies` relies:

- Every read is a prefix of `ListHistory.order`.
- Each element in that order occurs once, and has one writer, which did not fail.
- The elements of one writer are in its order.
- Each transaction finds one state of the list, which ends with the last append of another transaction, if any.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import pairwise

from raftkv_cli.chaos.append.explanation import Finding, show
from raftkv_cli.chaos.append.history import Element, Key, Outcome
from raftkv_cli.chaos.append.lists import ListHistory, Observation


def incompatible_orders(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find a read that is not a prefix of the longest one."""
    if history.longest is None:
        return
    order = history.order
    for read in _divergent(history):
        at = next(at for at, element in enumerate(read.elements) if element != order[at])
        sentences = [
            f"{_read('T1', key, read, at)}, and {_read('T2', key, history.longest, at)}.",
            f"Element number {at + 1} is {read.elements[at]} in one and {order[at]} in the other, but a list only grows.",
        ]
        yield Finding("incompatible-order", [read.reader, history.longest.reader], sentences)
        return  # all later reads of one branch would repeat the finding


def duplicate_elements(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find an element that a read has more than once."""
    for read in _distinct(history):
        [(element, count)] = Counter(read.elements).most_common(1)
        if count > 1 and element in history.writers:
            seen = _read("T1", key, read, read.elements.index(element))
            sentence = f"{seen}, which has {element} {count} times, but T2 appended it only once."
            yield Finding("duplicate-elements", [read.reader, history.writers[element]], [sentence])
            return


def unknown_elements(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the elements that were read, but never appended."""
    for read, at, element in _elements(history):
        if element not in history.writers:
            sentence = f"{_read('T1', key, read, at)}, but no transaction appended {element} to it."
            yield Finding("unknown-element", [read.reader], [sentence])


def aborted_reads(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the elements that were read, although their transaction failed."""
    for read, at, element in _elements(history):
        writer = history.writers.get(element)
        if writer is not None and writer.outcome is Outcome.FAILED:
            sentence = (
                f"{_read('T1', key, read, at)}, but T2, which appended {element}, failed and should have no effect."
            )
            yield Finding("G1a", [read.reader, writer], [sentence])


def intermediate_reads(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the reads that saw only a part of another transaction's appends."""
    for read in history.reads:
        if not read.found or not read.ends_with_own:
            continue
        element = read.elements[read.found - 1]
        writer = history.writers.get(element)
        if writer is not None and writer is not read.reader and element != (last := history.appends[writer][-1]):
            sentences = [
                f"{_read('T1', key, read, read.found - 1)}, so it found {element} at the end of the list.",
                f"But T2 appended {element} and then {last}, so no other transaction should see the state in between.",
            ]
            yield Finding("G1b", [read.reader, writer], sentences)


def reordered_appends(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the elements that are in the list without the previous element of their transaction before them."""
    if history.longest is None:
        return
    positions = {element: at for at, element in reversed(list(enumerate(history.order)))}
    for writer, elements in history.appends.items():
        for first, second in pairwise(elements):
            if second in positions and positions.get(first, len(history.order)) > positions[second]:
                seen = _read("T1", key, history.longest, positions[second])
                sentence = f"{seen}, without {first} before {second}, but T2 appended them in that order."
                yield Finding("reordered-appends", [history.longest.reader, writer], [sentence])


def missed_own_appends(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the reads that do not end with the reader's own earlier appends."""
    for read in history.reads:
        if not read.ends_with_own:
            sentence = f"{_read('T1', key, read)}, which does not end with its own earlier appends, {show(read.own)}."
            yield Finding("internal", [read.reader], [sentence])


def changing_reads(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the transactions that saw a list change by more than their own appends."""
    for first, second in pairwise(history.reads):
        if first.reader is second.reader and second.ends_with_own and first.found != second.found:
            sentence = (
                f"{_read('T1', key, first)} and then as {show(second.elements)}, which its own appends do not explain."
            )
            yield Finding("internal", [first.reader], [sentence])


def future_reads(key: Key, history: ListHistory) -> Iterator[Finding]:
    """Find the reads that have an element which the reader appended only afterwards."""
    for read in history.reads:
        appends = history.appends.get(read.reader, ())
        if len(appends) > len(read.own) and (element := appends[len(read.own)]) in read.elements:
            seen = _read("T1", key, read, read.elements.index(element))
            yield Finding("future-read", [read.reader], [f"{seen}, and only then appended {element} to it."])


RULES: list[Callable[[Key, ListHistory], Iterator[Finding]]] = [
    incompatible_orders,
    duplicate_elements,
    unknown_elements,
    aborted_reads,
    intermediate_reads,
    reordered_appends,
    missed_own_appends,
    changing_reads,
    future_reads,
]


def _divergent(history: ListHistory) -> Iterator[Observation]:
    order = history.order
    return (read for read in history.reads if read.elements != order[: len(read.elements)])


def _distinct(history: ListHistory) -> list[Observation]:
    """Return reads of which all the others are prefixes."""
    return [] if history.longest is None else [history.longest, *_divergent(history)]


def _elements(history: ListHistory) -> Iterator[tuple[Observation, int, Element]]:
    """Yield each element that was read, once, with a read that has it and its position there."""
    seen = set()
    for read in _distinct(history):
        for at, element in enumerate(read.elements):
            if element not in seen:
                seen.add(element)
                yield read, at, element


def _read(who: str, key: Key, read: Observation, around: int | None = None) -> str:
    return f"{who} read list {key} as {show(read.elements, around)}"
