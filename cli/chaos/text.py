"""The reports of `raftkv chaos` as text."""

from pathlib import Path

from raftkv_cli.chaos.append import run as append_run
from raftkv_cli.chaos.append.checker import Verdict
from raftkv_cli.chaos.append.run import AppendReport
from raftkv_cli.chaos.run import HISTORY_FILE, Report
from raftkv_cli.hints import shell_word


def run_text(report: Report | AppendReport, number: int, runs: int) -> str:
    """Return the report of the run `number`."""
    lines = [
        f"run {number} of {runs}: seed {report.seed} (determines the faults, but not their timing)",
        f"  faults: {_counts(report.faults)}",
        *(_register_lines(report) if isinstance(report, Report) else _append_lines(report)),
    ]
    if report.directory is not None:
        history = Path(report.directory, HISTORY_FILE if isinstance(report, Report) else append_run.HISTORY_FILE)
        lines.append(f"  kept: {report.directory} (the nodes' logs and data; raftkv chaos check {shell_word(history)})")
    return "\n".join(lines)


def verdict_text(verdict: Verdict) -> str:
    """Return the result of checking a list-append history."""
    total = sum(verdict.transactions.values())
    result = "strictly serializable" if verdict.ok else "FAILED"
    return "\n".join([f"{total:,} transactions ({_counts(verdict.transactions)}): {result}", *_anomaly_lines(verdict)])


def unfinished_warning(file: Path, lines: list[int]) -> str:
    """Return the warning about the invocations on `lines`, the only sign that `file` was cut off between two entries."""
    others = f", like {len(lines) - 1:,} more" if len(lines) > 1 else ""
    return (
        f"warning: {file}:{lines[0]}: this invocation has no outcome and counts as unknown{others}; "
        "the file may be cut off"
    )


def indented(what: str, lines: list[str]) -> list[str]:
    """Return `lines` as details of the line above, each labelled `what`."""
    return [f"    {what}: {line}" for line in lines]


def _register_lines(report: Report) -> list[str]:
    return [
        f"  faults of applications: {_counts(report.application_faults)}",
        *_fault_lines(report),
        (
            f"  operations: {_counts(report.operations)}; {report.operations_per_second:g}/s answered in "
            f"{report.seconds:g} s"
        ),
        f"  acknowledged writes of unique keys: {report.unique_writes:,}",
        f"  applications: {_counts(report.applications)}",
        f"  longest time without an acknowledged write: {report.longest_gap_ms / 1000:.1f} s",
        *_verdict_lines(report),
        *indented("stuck", report.stuck),
    ]


def _append_lines(report: AppendReport) -> list[str]:
    return [
        *_fault_lines(report),
        f"  snapshots installed: {report.snapshots}",
        (
            f"  transactions: {_counts(report.transactions)}; {report.transactions_per_second:g}/s committed in "
            f"{report.seconds:g} s, with {report.read} reads"
        ),
        f"  committed, without the final reads: {_counts(report.committed)}",
        *([] if report.history is None else [f"  history: {report.history}"]),
        *_verdict_lines(report),
        *_anomaly_lines(report),
    ]


def _fault_lines(report: Report | AppendReport) -> list[str]:
    lines = []
    if report.recoveries:
        lines.append(f"  recoveries: {_counts(report.recoveries)}")
    if report.no_target:
        lines.append(f"  found no target: {_counts(report.no_target)}")
    return lines + [f"  skipped: {reason}" for reason in report.skipped]


def _verdict_lines(report: Report | AppendReport) -> list[str]:
    return [f"  verdict: {'ok' if report.ok else 'FAILED'}", *indented("finding", report.findings)]


def _anomaly_lines(result: Verdict | AppendReport) -> list[str]:
    lines = []
    for anomaly in result.anomalies:
        lines.append(f"    finding: {anomaly.name}, {anomaly.meaning}")
        lines += [f"      {line}" for line in anomaly.transactions + anomaly.explanation]
    if result.more_anomalies:
        lines.append(f"    and {result.more_anomalies:,} more")
    return lines


def _counts(counts: dict[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items()) or "none"
