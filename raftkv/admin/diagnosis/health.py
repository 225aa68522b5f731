"""Decides whether a cluster is healthy, degraded or unhealthy."""

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.backup_lag import backup_fault
from raftkv.admin.diagnosis.checks import trouble_of, unconfirmed_restore, unfinished_recovery
from raftkv.admin.diagnosis.groups import cluster_errors, settled, survey_groups
from raftkv.admin.diagnosis.survey import Survey, full_nodes, survey_quorum
from raftkv.admin.shards.groups import find_groups
from raftkv.errors import RaftkvError


class Health(msgspec.Struct, frozen=True):
    """The result of `raftkv health`. `healthy` means that the cluster has a quorum, no unfinished recovery and
    no `backup_fault`."""

    healthy: bool
    summary: str
    leader: str | None = None
    voters: list[str] = []
    counting_voters: list[str] = []
    problems: list[str] = []


class ShardedHealth(Health, frozen=True):
    """The result for a sharded cluster, which is healthy if all its `groups` are, and they fit together."""

    groups: dict[str, Health] = {}


def health_of(admin: Admin, timeout_s: float) -> Health:
    """Return the health of the cluster. `timeout_s` limits each request."""
    try:
        survey = _survey(admin, timeout_s)
    except RaftkvError as error:
        return Health(False, f"unhealthy: {error}")
    if survey.split or not (groups := find_groups(admin, survey.status, timeout_s=timeout_s)):
        return _group_health(survey)
    found = {name: _group_health(one) for name, one in survey_groups(groups, admin, timeout_s, _survey).items()}
    problems = [
        f"group {name}: {one.summary.removeprefix('unhealthy: ')}" for name, one in found.items() if not one.healthy
    ]
    problems += [f"group {name}: {problem}" for name, one in found.items() for problem in one.problems]
    serving = sum(one.healthy for one in found.values())
    errors = [one.problem for one in cluster_errors(settled(groups, admin, timeout_s), admin.reporter)]
    is_healthy = serving == len(found) and not errors
    verdict = "degraded" if problems else "healthy"
    if not is_healthy:
        verdict = "unhealthy"
    summary = f"{verdict}: {serving} of {len(found)} groups serve"
    if errors:
        summary += ", but they do not fit together"
    return ShardedHealth(is_healthy, summary, problems=problems + errors, groups=found)


def _survey(admin: Admin, timeout_s: float) -> Survey:
    survey = survey_quorum(admin, timeout_s)
    if survey.no_quorum:
        return survey
    return msgspec.structs.replace(survey, backup_fault=backup_fault(admin, survey.status, timeout_s))


def _group_health(survey: Survey | str) -> Health:
    if isinstance(survey, str):
        return Health(False, f"unhealthy: {survey}")
    status = survey.status
    problems = [trouble[0] for node in status.nodes if (trouble := trouble_of(node, status, survey.reporter))]
    problems += [f"the disk of {name} is full or at its quota" for name in full_nodes(status)]
    rival = ""
    if (restore := unconfirmed_restore(status)) and restore.severity == "error":
        rival = restore.problem
    elif restore:
        problems.append(restore.problem)
    summary = (
        f"{'degraded' if problems else 'healthy'}: {status.leader} leads, {len(status.counting_voters)} of "
        f"{len(status.voters)} voters count, and {status.failures_tolerated} more may fail"
    )
    if survey.no_quorum:
        summary = f"unhealthy: no quorum: {survey.no_quorum}"
    of_group = status.shards.refusal.replace(f"group {status.shards.group}", "it") if status.shards else ""
    recovering = recovery.problem if (recovery := unfinished_recovery(survey)) and not survey.no_quorum else ""
    if refusal := survey.split or rival or recovering or of_group or survey.backup_fault:
        summary = f"unhealthy: {refusal}"
    return Health(
        not (survey.no_quorum or refusal), summary, status.leader, status.voters, status.counting_voters, problems
    )
