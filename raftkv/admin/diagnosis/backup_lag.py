"""How many writes a cluster with a continuous backup would lose if all its machines were lost now.

The leader's figure counts, because a follower learns of uploads late, and may not know the newest writes. The followers
stand in for a leader that does not answer or uploads nothing.
"""

from collections.abc import Collection
from contextlib import suppress
from datetime import timedelta
from typing import Final

from raftkv.admin.cluster import LEADER_TIMEOUT_S, Admin
from raftkv.codec.status import BackupLogReport, ClusterStatus, NodeReport
from raftkv.errors import RaftkvError

MARGIN_MS: Final = 10_000
"""A backup is behind once it lags by this much more than two intervals. The live page and the alert use it too."""
_LOOK_MS: Final = 1_000


def is_behind(log: BackupLogReport) -> bool:
    """Return whether uploads are overdue. An idle cluster has no lag."""
    return log.lag_ms > 2 * log.interval_ms + MARGIN_MS


def best_log(reports: Collection[NodeReport], leader: str | None) -> BackupLogReport | None:
    """Return what the leader reports of the backup, or else the largest lag of the others."""
    logs = {report.name: report.backup_log for report in reports if report.backup_log is not None}
    if leader is not None and leader in logs:
        return logs[leader]
    return max(logs.values(), key=lambda log: log.lag_ms, default=None)


def possible_loss(log: BackupLogReport) -> str:
    """Return what the lag means."""
    if not log.lag_ms:
        return "losing all machines now would lose no write"
    seconds = max(log.lag_ms / 1000, 0.1)
    age = f"{seconds:.1f} s" if seconds < 120 else timedelta(seconds=int(seconds))
    return f"losing all machines now would lose the writes of the last {age}"


def backup_summary(admin: Admin, status: ClusterStatus) -> str:
    """Describe the possible loss of a group, asking its leader if necessary. Empty without a continuous backup."""
    if (own := status.report) is None or (log := own.backup_log) is None:
        return ""
    source = own.name
    if status.leader is not None and status.leader != own.name and status.node(status.leader).client:
        with suppress(RaftkvError):
            report = admin.at_leader(status).status(timeout_s=LEADER_TIMEOUT_S).report
            if report is not None and report.name == status.leader and report.backup_log is not None:
                source, log = report.name, report.backup_log
    summary = possible_loss(log)
    if source != status.leader:
        summary += f", as far as {source} knows"
    return f"{summary}; {problem_of(log)}" if log.problem else summary


def backup_fault(admin: Admin, status: ClusterStatus, timeout_s: float) -> str:
    """Return why the backup of a group will stay useless until the operator acts; otherwise an empty string."""
    report = status.report
    if report is None or report.name != status.leader:
        return ""
    if report.backup_log is not None:
        leader = admin.at_leader(status)
        with suppress(RaftkvError):  # the wait only has the leader look at its location
            leader.ask("RAFTKV.WAITBACKUP", str(_LOOK_MS), timeout_s=timeout_s)
        with suppress(RaftkvError):
            report = leader.status(timeout_s=timeout_s).report or report
    if report.backup_log is not None and report.backup_log.forked:
        return f"the backup has forked: {problem_of(report.backup_log)}"
    return report.backup_fault and f"the backup needs attention: {report.backup_fault}"


def problem_of(log: BackupLogReport) -> str:
    """Return the reported problem as one line."""
    return " ".join(log.problem.split())
