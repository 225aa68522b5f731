"""Decides whether a list-append history is strictly serializable. Pure: the verdict depends only on the history.

It is, if the transactions could have run one at a time, each at some moment between its invocation and its
acknowledgement. One that failed must have no effect. One with an unknown outcome may take effect at any later moment, or
never. A list that breaks one of `rules` has no reliable order, and is left out of the search for cycles.

A check takes about 9 s of CPU time and 150 MB for 100,000 transactions, and 70 s and 1.2 GB for a million.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec import Struct

from raftkv_cli.chaos.append.cycles import cycle_finding, cyclic_components, short_cycle
from raftkv_cli.chaos.append.dependencies import Dependencies
from raftkv_cli.chaos.append.explanation import Anomaly, Finding, explain
from raftkv_cli.chaos.append.history import Outcome, Transaction
from raftkv_cli.chaos.append.lists import by_list
from raftkv_cli.chaos.append.rules import RULES

EXAMPLES_PER_NAME = 2
MAX_COMPONENTS_SEARCHED = 20


class Verdict(Struct, frozen=True):
    """The result of a check.

    Attributes:
        ok: Whether the history is strictly serializable.
        transactions: The number of transactions that committed, failed, or have an unknown outcome.
        anomalies: A few examples of each anomaly.
        more_anomalies: How many others were found. Cycles that share a transaction count as one.
    """

    ok: bool
    transactions: dict[str, int]
    anomalies: list[Anomaly]
    more_anomalies: int


class _Examples:
    """Counts findings, and explains the first few of each name."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.anomalies: list[Anomaly] = []

    def add(self, findings: Iterable[Finding]) -> bool:
        """Return whether there were any `findings`."""
        before = self.counts.total()
        for finding in findings:
            self.counts[finding.name] += 1
            if self.counts[finding.name] <= EXAMPLES_PER_NAME:
                self.anomalies.append(explain(finding))
        return self.counts.total() > before


def check(transactions: Sequence[Transaction]) -> Verdict:
    """Check `transactions`, which are in the order of their invocations."""
    examples, lists = _Examples(), by_list(transactions)
    for key, history in list(lists.items()):
        if examples.add(finding for rule in RULES for finding in rule(key, history)):
            del lists[key]
    graph = Dependencies(transactions, lists)
    components = sorted(cyclic_components(graph.successors), key=lambda each: (len(each), min(each)))
    found = examples.counts.total() + len(components)
    cycles = sorted((short_cycle(graph, each) for each in components[:MAX_COMPONENTS_SEARCHED]), key=len)
    examples.add(cycle_finding(graph, cycle) for cycle in cycles)
    outcomes = Counter(transaction.outcome for transaction in transactions)
    counts = {
        "committed": outcomes[Outcome.OK],
        "failed": outcomes[Outcome.FAILED],
        "unknown": outcomes[Outcome.UNKNOWN],
    }
    return Verdict(not found, counts, examples.anomalies, found - len(examples.anomalies))
