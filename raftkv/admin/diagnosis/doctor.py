"""Runs all checks on a cluster, or on each of its groups."""

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.backup_settings import differences_between
from raftkv.admin.diagnosis.checks import CHECKS, Finding, advice_on_connecting, unused_checks
from raftkv.admin.diagnosis.groups import library_findings, settled, shard_findings, survey_groups
from raftkv.admin.diagnosis.survey import Survey, backup_voters, survey_nodes
from raftkv.admin.shards.groups import FoundGroup, find_groups
from raftkv.errors import RaftkvError


class Diagnosis(Struct, frozen=True):
    """The result of all checks.

    Attributes:
        findings: Those of each check that applies to the cluster.
        gaps: What the check of the backups could not compare. This is no fault of the cluster.
        lacks_backups: Nodes were examined, and none of them makes backups.
        overrides: The nodes' own settings that stored ones override, and that have not been edited since.
    """

    findings: dict[str, list[Finding]]
    gaps: list[str] = []
    lacks_backups: bool = False
    overrides: list[str] = []


def examine(admin: Admin, timeout_s: float) -> Diagnosis:
    """Run each check that applies to the cluster. `timeout_s` limits each request."""
    try:
        survey = survey_nodes(admin, timeout_s)
    except RaftkvError as error:
        return Diagnosis(_findings(str(error)))
    if groups := [] if survey.split else find_groups(admin, survey.status, timeout_s=timeout_s):
        return _examine_groups(groups, admin, timeout_s)
    return Diagnosis(_findings(survey), _gaps([survey]), _lack_backups([survey]), _overrides([survey]))


def _findings(survey: Survey | str) -> dict[str, list[Finding]]:
    if isinstance(survey, str):
        advice = advice_on_connecting(
            survey,
            "start the nodes, or correct --server and the credentials. A node has no client port while it is empty or "
            "takes part in a recovery; its log, its /readyz and `raftkv recover --show` say what it waits for",
        )
        return {"quorum": [Finding("error", survey, advice)]}
    return {name: list(check(survey)) for name, check in CHECKS.items() if name not in unused_checks(survey)}


def _examine_groups(groups: list[FoundGroup], admin: Admin, timeout_s: float) -> Diagnosis:
    found = {"shards": list(shard_findings(settled(groups, admin, timeout_s), admin.reporter))}
    found["shards"] += library_findings(groups, admin, timeout_s)
    surveys = survey_groups(groups, admin, timeout_s, survey_nodes)
    for name, survey in surveys.items():
        for check, findings in _findings(survey).items():
            found.setdefault(check, []).extend(replace(one, problem=f"group {name}: {one.problem}") for one in findings)
    answered = {name: survey for name, survey in surveys.items() if isinstance(survey, Survey)}
    for difference in differences_between(answered):
        found["backups"].append(Finding("warning", *difference))
    return Diagnosis(found, _gaps(answered.values()), _lack_backups(answered.values()), _overrides(answered.values()))


def _gaps(surveys: Collection[Survey]) -> list[str]:
    by_reason: dict[str, list[str]] = {}
    for survey in surveys:
        for name, reason in survey.passphrase_errors.items():
            by_reason.setdefault(reason, []).append(name)
    gaps = [f"the passphrase was not compared on {', '.join(names)}: {reason}" for reason, names in by_reason.items()]
    if private := [name for survey in surveys if backup_voters(survey) for name in _unasked_voters(survey)]:
        gaps.append(f"the settings were not compared on {', '.join(private)}, for lack of a client port")
    return gaps


def _overrides(surveys: Collection[Survey]) -> list[str]:
    nodes: dict[str, list[str]] = {}
    for report in (report for survey in surveys for report in survey.reports.values()):
        for one in report.overrides:
            if not one.is_edited:
                nodes.setdefault(str(one), []).append(report.name)
    return [f"on {', '.join(names)}, {override}" for override, names in nodes.items()]


def _unasked_voters(survey: Survey) -> list[str]:
    """Return the voters that run without a client port. One that is down has a finding of its own."""
    asked = survey.reports.keys() | survey.unanswered.keys()
    running = {node.name for node in survey.status.nodes if node.role != "unreachable"}
    return [name for name in survey.status.voters if name in running - asked]


def _lack_backups(surveys: Collection[Survey]) -> bool:
    reports = [report for survey in surveys for report in survey.reports.values()]
    return bool(reports) and not any(report.backup_interval_ms for report in reports)
