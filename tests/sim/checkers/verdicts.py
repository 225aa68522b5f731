"""The verdict of the linearizability checker on a whole history."""

from collections.abc import Iterable

from raftkv.sim.checkers.linearizability import Finding, Verdict


def overall(findings: Iterable[Finding]) -> Verdict:
    """Combine the findings of all keys. A failed key takes precedence over an undecided one."""
    verdicts = {finding.verdict for finding in findings}
    for verdict in (Verdict.NOT_LINEARIZABLE, Verdict.UNDECIDED):
        if verdict in verdicts:
            return verdict
    return Verdict.LINEARIZABLE
