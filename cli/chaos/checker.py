"""Checks the evidence from one chaos run and lists everything that is wrong with it.

A run without findings has passed. A run that completed too few operations to be meaningful gets a finding for that.
This module only reads.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import msgspec
from msgspec import Struct

from raftkv.sim.checkers.linearizability import Call, Verdict
from raftkv_cli.chaos.corruption import Flip
from raftkv_cli.chaos.history import check_keys

ERROR_LEVELS = ("error", "critical")
STUCK_SHOWN = 12
FAILED_FSYNC = "Input/output error"


class Evidence(Struct, frozen=True, kw_only=True):
    """The observations of one run.

    The recording clients had `answered` operations answered during `seconds` of faults.
    """

    answered: int
    seconds: float
    min_rate: float
    history: list[Call]
    unexpected_replies: list[str]
    acknowledged: dict[str, str]
    """The unique keys whose writes were acknowledged, with their values."""
    found: dict[str, list[bytes | None]]
    """The final reads of those keys, one per node. A key that could not be read is absent."""
    nodes: list[str]
    """Findings about the nodes, such as unexpected exits, logged errors and timeouts."""


class CheckResult(Struct, frozen=True, kw_only=True):
    """The findings of a run (none if it passed), and the operations that could not be linearized."""

    findings: list[str]
    stuck: list[str]


def check_evidence(evidence: Evidence) -> CheckResult:
    """Run all checks on `evidence`."""
    history, stuck = check_history(evidence.history)
    return CheckResult(
        findings=[
            *_too_few_operations(evidence),
            *history,
            *evidence.unexpected_replies,
            *_lost(evidence),
            *evidence.nodes,
        ],
        stuck=stuck,
    )


def check_history(history: Iterable[Call]) -> tuple[list[str], list[str]]:
    """Check `history` for linearizability. Return the findings and the operations that could not be linearized."""
    findings, stuck = [], []
    for key, finding in check_keys(history).items():
        if finding.verdict is not Verdict.LINEARIZABLE:
            findings.append(f"the history of {key} is {finding.verdict.value} ({finding.visited} states visited)")
            stuck += [str(call) for call in finding.stuck[:STUCK_SHOWN]]
    return findings, stuck


def _too_few_operations(evidence: Evidence) -> list[str]:
    rate = evidence.answered / evidence.seconds
    if rate >= evidence.min_rate and evidence.acknowledged:
        return []
    achieved = f"{rate:.1f} operations/s of {evidence.min_rate:g} required"
    return [f"too few operations to check: {achieved}, {len(evidence.acknowledged)} writes of unique keys"]


def _lost(evidence: Evidence) -> list[str]:
    wrong: Counter[str] = Counter()
    example: dict[str, str] = {}
    for key, value in evidence.acknowledged.items():
        answers = evidence.found.get(key, [])
        what = "could not be read" if not answers else "is lost" if None in answers else "has another value"
        if not answers or any(answer != value.encode() for answer in answers):
            wrong[what] += 1
            example.setdefault(what, f"{key} = {value!r}, read {answers}")
    return [f"{count} acknowledged writes, each of which {what}: {example[what]}" for what, count in wrong.items()]


class LogEvent(Struct, frozen=True):
    """The fields of a node's log event that the checks use."""

    event: str
    level: str = ""
    kind: str = ""
    reason: str = ""
    how: str = ""
    what: str = ""
    outcome: str = ""
    role: str = ""


class InjectedCorruption(Struct, frozen=True):
    """A byte that was corrupted in a stopped node's WAL.

    `log_offset` is the size of the node's event log at that time.
    """

    flip: Flip
    log_offset: int


def read_log(log: Path, begin: int = 0, end: int | None = None) -> list[tuple[bytes, LogEvent | None]]:
    """Return the JSON lines of a node's event log from byte `begin` to `end`, each with its parsed event or None.

    The result is empty if the node never ran.
    """
    return [(line, _event(line)) for line in log.read_bytes()[begin:end].splitlines()] if log.exists() else []


def _event(line: bytes) -> LogEvent | None:
    try:
        return msgspec.json.decode(line, type=LogEvent)
    except ValueError, RecursionError:
        return None


def errors_in_log(name: str, log: Path, expected: Callable[[LogEvent], bool]) -> list[str]:
    """Return a finding for each line of a node's event log that is not JSON, or is an error that is not `expected`."""
    findings = []
    for line, event in read_log(log):
        if event is None:
            findings.append(f"{name} logged {line.decode(errors='replace')[:300]}")
        elif event.level in ERROR_LEVELS and not expected(event):
            findings.append(f"{name} logged {line.decode(errors='replace')[:1000]}")
    return findings


def recoveries(log: Path) -> Counter[str]:
    """Count a node's recoveries from disk faults, by kind, from its event log."""
    found: Counter[str] = Counter()
    for _, event in read_log(log):
        match event:
            case LogEvent(event="log_repaired"):
                found[f"log repaired: {event.how}"] += 1
            case LogEvent(event="corrupt_entries_discarded"):
                found["corrupt entries compacted: the state store covered them"] += 1
            case LogEvent(event="node_failed") if FAILED_FSYNC in event.reason:
                found["stopped after a failed fsync"] += 1
    return found


def misreported_corruption(name: str, log: Path, corruptions: Sequence[InjectedCorruption]) -> list[str]:
    """Return findings for injected corruption that a node did not report, and for corruption that it reported falsely.

    A node detects a corrupt byte at startup and names the record, again at every start until the log is repaired. The
    next byte is corrupted only after that. So between two injections the node must report the first one at least once,
    and nothing else.
    """
    findings = []
    begins = [0, *(each.log_offset for each in corruptions)]
    ends = [*begins[1:], None]
    for begin, end, each in zip(begins, ends, [None, *corruptions], strict=True):
        reported = [
            event.what
            for _, event in read_log(log, begin, end)
            if event is not None and event.event == "corruption_found"
        ]
        if each is not None:
            place = f"{each.flip.file} at offset {each.flip.offset}: "
            if not any(what.startswith(place) for what in reported):
                findings.append(
                    f"the log of {name} was corrupted in {place}entry {each.flip.index}, and the node did not notice"
                )
            reported = [what for what in reported if not what.startswith(place)]
        findings += [f"{name} reported corruption other than the latest injected one: {what}" for what in reported]
    return findings
