"""Runs all checks on a cluster, or on each of its groups."""

from __future__ import annotations

from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.checks import CHECKS, Finding, advice_on_connecting, unused_checks
from raftkv.admin.diagnosis.groups import library_findings, settled, shard_findings, survey_groups
from raftkv.admin.diagnosis.survey import Survey, survey_nodes
from raftkv.admin.sharding.groups import FoundGroup, find_groups
from raftkv.errors import RaftkvError


def examine(admin: Admin, timeout_s: float) -> dict[str, list[Finding]]:
    """Return the findings of each check that applies to the cluster. `timeout_s` limits each request."""
    try:
        survey = survey_nodes(admin, timeout_s)
    except RaftkvError as error:
        return _findings(str(error))
    groups = [] if survey.split else find_groups(admin, survey.status, timeout_s=timeout_s)
    return _findings_of_groups(groups, admin, timeout_s) if groups else _findings(survey)


def _findings(survey: Survey | str) -> dict[str, list[Finding]]:
    if isinstance(survey, str):
        advice = advice_on_connecting(survey, "start the nodes, or correct --server and the credentials")
        return {"quorum": [Finding("error", survey, advice)]}
    return {name: list(check(survey)) for name, check in CHECKS.items() if name not in unused_checks(survey)}


def _findings_of_groups(groups: list[FoundGroup], admin: Admin, timeout_s: float) -> dict[str, list[Finding]]:
    found = {"shards": list(shard_findings(settled(groups, admin, timeout_s), admin.reporter))}
    found["shards"] += library_findings(groups, admin, timeout_s)
    for name, survey in survey_groups(groups, admin, timeout_s, survey_nodes).items():
        for check, findings in _findings(survey).items():
            found.setdefault(check, []).extend(replace(one, problem=f"group {name}: {one.problem}") for one in findings)
    return found
