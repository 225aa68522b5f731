"""`raftkv status` and `raftkv doctor` say how many writes the continuous backup lacks."""

import pytest
from click.testing import CliRunner

from raftkv.admin.diagnosis.checks import CHECKS
from raftkv.admin.diagnosis.survey import Survey
from raftkv.codec.status import BackupLogReport, ClusterStatus, NodeReport, NodeStatus
from raftkv_cli.main import main
from tests.e2e.cluster import Cluster

HOUR_MS = 3_600_000


def log(lag_ms=0, problem="", interval_ms=1000):
    return BackupLogReport(interval_ms, 5, lag_ms, 0, problem)


def findings(of_leader, of_follower):
    logs = {"n1": of_leader, "n2": of_follower}
    status = ClusterStatus("c", "n1", 1, [NodeStatus(name, "follower", membership="voter") for name in logs])
    reports = {name: NodeReport(name=name, backup_interval_ms=HOUR_MS, backup_log=one) for name, one in logs.items()}
    return list(CHECKS["backups"](Survey(status, reports=reports)))


@pytest.mark.parametrize(
    ("of_leader", "of_follower", "severities"),
    [
        pytest.param(None, None, [], id="off"),
        pytest.param(log(), log(), [], id="idle"),
        pytest.param(log(1500), log(2500), [], id="busy"),
        pytest.param(log(HOUR_MS, interval_ms=HOUR_MS), log(), [], id="long interval"),
        pytest.param(log(), log(HOUR_MS), [], id="partitioned follower"),
        pytest.param(log(13_000), log(), ["error"], id="hung upload"),
        pytest.param(log(0, "two clusters"), log(), ["warning"], id="ambiguous location"),
        pytest.param(log(), None, ["warning"], id="follower without the setting"),
        pytest.param(None, log(HOUR_MS), ["warning", "error"], id="leader without the setting"),
    ],
)
def test_doctor_judges_the_leaders_lag(of_leader, of_follower, severities):
    assert [finding.severity for finding in findings(of_leader, of_follower)] == severities


def test_doctor_names_the_loss_and_its_cause():
    [finding] = findings(log(HOUR_MS, "no space\n  left"), log())
    assert finding.problem.endswith("the last 1:00:00; no space left")


@pytest.mark.long
def test_a_follower_shows_the_leaders_failure_until_the_destination_is_back(tmp_path):
    backups, mounted = tmp_path / "backups", tmp_path / "mounted"
    mounted.mkdir()

    def mount(target):
        (tmp_path / "link").symlink_to(target)
        (tmp_path / "link").replace(backups)

    mount(mounted)
    with Cluster(tmp_path, 2, ("--backup-to", str(backups), "--backup-log-ms", "100")) as cluster:
        [follower] = cluster.followers()

        def wait_for(command, text):
            words = [command, "--server", cluster.address(follower)]
            cluster.wait(text, lambda: text in " ".join(CliRunner().invoke(main, words).stdout.split()))

        wait_for("status", "would lose no write")
        mount("/dev/null")
        cluster.redis(follower).set("key", "value")
        wait_for("status", "would lose the writes of the last")
        for command in ("status", "doctor"):
            wait_for(command, "Not a directory")
        mount(mounted)
        wait_for("doctor", "would lose no write")
