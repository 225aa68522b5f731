"""`raftkv health`, for scripts and probes, and `raftkv doctor`, for people. Neither changes anything."""

from __future__ import annotations

import sys

import click
import msgspec
from msgspec.structs import replace

from raftkv.errors import RaftkvError
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.diagnosis.checks import CHECKS, Finding, trouble_of, unconfirmed_restore, unused_checks
from raftkv_cli.diagnosis.groups import cluster_errors, library_findings, settled, shard_findings, survey_groups
from raftkv_cli.diagnosis.survey import Survey, survey_nodes, survey_quorum
from raftkv_cli.output import json_option, print_json, print_line, print_paragraph
from raftkv_cli.shards.groups import FoundGroup, find_groups

_timeout_option = click.option(
    "--timeout",
    type=Seconds(0, 3600, min_open=True),
    default=3.0,
    show_default=True,
    metavar="SECONDS",
    help="Time limit for each request to a node.",
)


class Health(msgspec.Struct, frozen=True):
    """The result of `raftkv health`. `healthy` means that the cluster has a quorum, whatever its other `problems`."""

    healthy: bool
    summary: str
    leader: str | None = None
    voters: list[str] = []
    counting_voters: list[str] = []
    problems: list[str] = []


class ShardedHealth(Health, frozen=True):
    """The result for a sharded cluster, which is healthy if all its `groups` are, and they fit together."""

    groups: dict[str, Health] = {}


@click.command()
@server_option
@_timeout_option
@json_option
def health(server: str, timeout: float, as_json: bool) -> None:
    """Check that the cluster has a quorum.

    Exits with 0 if there is a leader, a majority of the voters counts and has disk space, and a majority confirms a
    read. Exits with 1 otherwise, if no node answers, if the servers belong to different clusters, or if a peer refuses
    a restored node. A cluster that serves with a member in trouble, or whose restore is unconfirmed, is reported as
    degraded, with exit code 0. In a sharded cluster, every group must pass. The groups must also reach each other,
    agree on their users and shared settings, and all have fresh scheduled backups if one has.
    """
    result = _health_of(server, timeout)
    if as_json:
        print_json(result)
    else:
        for line in (result.summary, *result.problems):
            print_paragraph(line)
    sys.exit(0 if result.healthy else 1)


def _health_of(server: str, timeout_s: float) -> Health:
    try:
        survey = survey_quorum(server, timeout_s)
    except RaftkvError as error:
        return Health(False, f"unhealthy: {error}")
    if survey.split or not (groups := find_groups(server, survey.status, timeout_s=timeout_s)):
        return _group_health(survey)
    found = {name: _group_health(one) for name, one in survey_groups(groups, server, timeout_s, survey_quorum).items()}
    problems = [
        f"group {name}: {one.summary.removeprefix('unhealthy: ')}" for name, one in found.items() if not one.healthy
    ]
    problems += [f"group {name}: {problem}" for name, one in found.items() for problem in one.problems]
    serving = sum(one.healthy for one in found.values())
    errors = [one.problem for one in cluster_errors(settled(groups, server, timeout_s))]
    is_healthy = serving == len(found) and not errors
    verdict = "degraded" if problems else "healthy"
    if not is_healthy:
        verdict = "unhealthy"
    summary = f"{verdict}: {serving} of {len(found)} groups serve"
    if errors:
        summary += ", but they do not fit together"
    return ShardedHealth(is_healthy, summary, problems=problems + errors, groups=found)


def _group_health(survey: Survey | str) -> Health:
    if isinstance(survey, str):
        return Health(False, f"unhealthy: {survey}")
    status = survey.status
    problems = [trouble[0] for node in status.nodes if (trouble := trouble_of(node, status))]
    problems += [f"the disk of {node.name} is full or at its quota" for node in status.nodes if node.disk_full]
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
    if refusal := survey.split or rival or of_group:
        summary = f"unhealthy: {refusal}"
    return Health(
        not (survey.no_quorum or refusal), summary, status.leader, status.voters, status.counting_voters, problems
    )


@click.command()
@server_option
@_timeout_option
@click.option("--strict", is_flag=True, help="Exit with 1 for warnings too.")
@json_option
def doctor(server: str, timeout: float, strict: bool, as_json: bool) -> None:
    """Look for problems in the cluster, and name the next step for each.

    Checks the quorum, clocks, disks, versions, limits, open ports and whether each node could restart, and where they
    are in use, certificates, scheduled backups and the history. In a sharded cluster it checks every group, and that
    the groups reach each other, agree on their users and shared settings, and all have fresh backups if one has.

    It asks only the cluster's own nodes, at their client addresses. A port is open if its node
    reports that other machines can reach it without a password, a secret or TLS. Exits with 1 if it finds an error.
    """
    try:
        survey = survey_nodes(server, timeout)
    except RaftkvError as error:
        found = _findings(str(error))
    else:
        groups = [] if survey.split else find_groups(server, survey.status, timeout_s=timeout)
        found = _findings_of_groups(groups, server, timeout) if groups else _findings(survey)
    if as_json:
        rows = [
            {"check": name, **msgspec.structs.asdict(finding)}
            for name, findings in found.items()
            for finding in findings
        ]
        print_json({"checks": list(found), "findings": rows})
    else:
        _print(found)
    sys.exit(int(any(strict or one.severity == "error" for findings in found.values() for one in findings)))


def _findings(survey: Survey | str) -> dict[str, list[Finding]]:
    if isinstance(survey, str):
        return {"quorum": [Finding("error", survey, "start the nodes, or correct --server and the credentials")]}
    return {name: list(check(survey)) for name, check in CHECKS.items() if name not in unused_checks(survey)}


def _findings_of_groups(groups: list[FoundGroup], server: str, timeout_s: float) -> dict[str, list[Finding]]:
    found = {"shards": list(shard_findings(settled(groups, server, timeout_s)))}
    found["shards"] += library_findings(groups, server, timeout_s)
    for name, survey in survey_groups(groups, server, timeout_s, survey_nodes).items():
        for check, findings in _findings(survey).items():
            found.setdefault(check, []).extend(replace(one, problem=f"group {name}: {one.problem}") for one in findings)
    return found


def _print(found: dict[str, list[Finding]]) -> None:
    for name, findings in found.items():
        if not findings:
            print_line(f"ok       {name}")
        for finding in findings:
            print_paragraph(f"{finding.severity:<9}{name}: {finding.problem}", indent=11)
            print_paragraph(f"         next step: {finding.next_step}", indent=11)
