"""`raftkv health`, for scripts and probes, and `raftkv doctor`, for people. Neither changes anything."""

import sys
from contextlib import suppress
from typing import Final

import click
import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.backup_lag import backup_summary
from raftkv.admin.diagnosis.checks import Finding
from raftkv.admin.diagnosis.doctor import examine
from raftkv.admin.diagnosis.health import health_of
from raftkv.admin.shards.groups import find_groups
from raftkv.errors import RaftkvError
from raftkv.support.text.terminal import printable
from raftkv_cli.commands import details
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import json_option, print_json, print_line, print_paragraph

_NO_BACKUPS: Final = "the cluster makes none by itself; to schedule them, set backup_to on every node"

_timeout_option = click.option(
    "--timeout",
    type=Seconds(0, 3600, min_open=True),
    default=3.0,
    show_default=True,
    metavar="SECONDS",
    help="Time limit for each request to a node.",
)


@click.command()
@server_option
@_timeout_option
@json_option
def health(admin: Admin, timeout: float, as_json: bool) -> None:
    """Check that the cluster has a quorum.

    Exits with 0 if there is a leader, a majority of the voters counts and has disk space, and a majority confirms a
    read. Exits with 1 otherwise, if no node answers, if the servers belong to different clusters, if a peer refuses
    a restored node, if a recovery is not complete, or if the backup has forked or its settings keep the leader from
    making it. A cluster that serves with a member in trouble, or whose restore is unconfirmed, is reported as
    degraded, with exit code 0. In a sharded cluster, every group must pass. The groups must also reach each other,
    agree on their users and shared settings, and all have fresh scheduled backups if one has.

    With the setting voters, a stopped learner is no trouble while the cluster has all its voters. A stopped standby is.
    """
    result = health_of(admin, timeout)
    if as_json:
        print_json(result)
    else:
        for line in (result.summary, *result.problems):
            print_paragraph(line)
    sys.exit(0 if result.healthy else 1)


@click.command(epilog=details.DOCTOR)
@server_option
@_timeout_option
@click.option("--strict", is_flag=True, help="Exit with 1 for warnings too.")
@json_option
def doctor(admin: Admin, timeout: float, strict: bool, as_json: bool) -> None:
    """Look for problems in the cluster, and name the next step for each.

    Checks the quorum, clocks, disks, versions, limits, open ports and whether each node could restart, and where they
    are in use, certificates, scheduled backups and the history. In a sharded cluster it checks every group, and that
    the groups reach each other, agree on their users and shared settings, and all have fresh backups if one has.

    It warns of a voter whose backup_to or backup passphrase differs from the others', and of an edited setting that a
    value of `raftkv config set` overrides. It prints a note, which never changes the exit code, for any other overridden
    setting, if the cluster makes no backups, or if the user may not compare the passphrases.

    It asks only the cluster's own nodes, at their client addresses. A port is open if its node
    reports that other machines can reach it without a password, a secret or TLS. Exits with 1 if it finds an error.
    """
    diagnosis = examine(admin, timeout)
    found = diagnosis.findings
    if as_json:
        rows = [
            {"check": name, **msgspec.structs.asdict(finding)}
            for name, findings in found.items()
            for finding in findings
        ]
        print_json({"checks": list(found), "findings": rows})
        for gap in diagnosis.gaps:
            click.echo(printable(f"note: {gap}"), err=True)
    else:
        _print(found)
        if found.get("backups") == []:
            _print_possible_loss(admin, timeout)
        for note in [_NO_BACKUPS] if diagnosis.lacks_backups else diagnosis.gaps:
            _print_note(note)
        for note in diagnosis.overrides:
            _print_note(note, "settings")
    sys.exit(int(any(strict or one.severity == "error" for findings in found.values() for one in findings)))


def _print(found: dict[str, list[Finding]]) -> None:
    for name, findings in found.items():
        if not findings:
            print_line(f"ok       {name}")
        for finding in findings:
            print_paragraph(f"{finding.severity:<9}{name}: {finding.problem}", indent=11)
            print_paragraph(f"         next step: {finding.next_step}", indent=11)


def _print_note(text: str, check: str = "backups") -> None:
    print_paragraph(f"note     {check}: {text}", indent=11)


def _print_possible_loss(admin: Admin, timeout_s: float) -> None:
    with suppress(RaftkvError):  # the findings are complete without it
        known = admin.status(timeout_s=timeout_s)
        if known.report is None or known.report.backup_log is None:
            return
        groups = {f"group {one.name}: ": one.status for one in find_groups(admin, known, timeout_s=timeout_s)}
        for prefix, status in (groups if known.shards else {"": known}).items():
            if status is not None and (summary := backup_summary(admin, status)):
                _print_note(f"{prefix}{summary}")
