"""Puts an anomaly into sentences that someone who does not know the theory can follow.

The sentences call the transactions T1, T2 and so on, and each of those gets a line that says what it did, where and
when. Long lists and transactions are abbreviated, and all text from the history is made printable.
"""

from collections.abc import Sequence

from msgspec import Struct

from raftkv.support.text.terminal import printable
from raftkv_cli.chaos.append.history import Append, Element, Operation, Outcome, Transaction

MAX_ELEMENTS = 6
MAX_OPERATIONS = 8
REALTIME = "-realtime"

MEANINGS = {
    "G0": "a cycle of writes",
    "G1a": "a read of a failed write",
    "G1b": "a read of an intermediate write",
    "G1c": "a cycle of writes and of reads that saw them",
    "G-single": "a cycle in which one transaction missed a write",
    "G-nonadjacent": "a cycle in which several transactions missed a write, but no two in a row",
    "G2-item": "a cycle in which two transactions in a row missed a write",
    "duplicate-elements": "an append took effect more than once",
    "unknown-element": "a read of something that nobody wrote",
    "incompatible-order": "two reads disagree about the history of a list",
    "reordered-appends": "the appends of one transaction did not take effect in their order",
    "internal": "a transaction contradicts its own appends or reads",
    "future-read": "a transaction read its own append before making it",
}
"""The anomalies by name. The names that begin with G are Adya's, and most of the others are Elle's."""
_OUTCOMES = {Outcome.OK: "committed", Outcome.FAILED: "failed", Outcome.UNKNOWN: "outcome unknown"}


class Finding(Struct, frozen=True):
    """An anomaly as a rule finds it. In `sentences`, T1 is the first of `transactions`."""

    name: str
    transactions: Sequence[Transaction]
    sentences: Sequence[str]


class Anomaly(Struct, frozen=True):
    """An anomaly as it is reported.

    Attributes:
        name: Its usual name. That of a cycle ends with ``-realtime`` if a step rests on the order in real time.
        meaning: What the name means.
        transactions: A description of each transaction involved.
        explanation: Why no correct database could have answered them so.
    """

    name: str
    meaning: str
    transactions: list[str]
    explanation: list[str]


def explain(finding: Finding) -> Anomaly:
    """Describe `finding` and its transactions."""
    return Anomaly(
        finding.name,
        MEANINGS[finding.name.removesuffix(REALTIME)],
        [printable(f"T{number} {_describe(each)}") for number, each in enumerate(finding.transactions, 1)],
        [printable(sentence) for sentence in finding.sentences],
    )


def show(elements: Sequence[Element], around: int | None = None) -> str:
    """Return a list as EDN. Of a long one, show only the end, or the part `around` a position."""
    end = len(elements) if around is None else min(len(elements), max(around + 2, MAX_ELEMENTS))
    start = max(0, end - MAX_ELEMENTS)
    words = ["..."] * (start > 0) + [str(each) for each in elements[start:end]] + ["..."] * (end < len(elements))
    return f"[{' '.join(words)}]"


def _describe(transaction: Transaction) -> str:
    facts = [f"line {transaction.line}", f"process {transaction.process}"]
    if transaction.node is not None:
        facts.append(f"node {transaction.node}")
    if transaction.via is not None:
        facts.append(f"via {transaction.via}")
    if transaction.begin_ns is not None:
        end = "" if transaction.end_ns is None else f" to {transaction.end_ns / 1e9:.6f}"
        facts.append(f"{transaction.begin_ns / 1e9:.6f}{end} s")
    steps = [_step(operation) for operation in transaction.operations[:MAX_OPERATIONS]]
    if len(transaction.operations) > MAX_OPERATIONS:
        steps.append(f"and {len(transaction.operations) - MAX_OPERATIONS} more")
    return f"({', '.join(facts)}, {_OUTCOMES[transaction.outcome]}): {', '.join(steps)}"


def _step(operation: Operation) -> str:
    if isinstance(operation, Append):
        return f"append {operation.element} to list {operation.key}"
    return f"read list {operation.key}" + ("" if operation.elements is None else f" as {show(operation.elements)}")
