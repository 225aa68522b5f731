"""All machines are lost while the programs run, and the cluster is restored from its continuous backup."""

import shutil

import pytest

import raftkv
from tests.drills import clients, queues
from tests.drills.deployment import INITIAL_MEMBERS
from tests.drills.program import running
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(900)]


class Tasks(queues.Tasks):
    """A call fails if the outage outlasts its timeout. One that was in flight has an unknown outcome."""

    def step(self, number):
        try:
            super().step(number)
        except (raftkv.Uncertain, raftkv.Unavailable) as error:
            raise ConnectionError from error


KINDS = (
    queues.IdleCelery,
    queues.IdleRq,
    queues.BusyBullMq,
    queues.IdleBullMq,
    Tasks,
    clients.SentinelClient,
    clients.Subscriber,
    clients.CachingClient,
    clients.FeatureDetector,
)
"""The guide says that a busy worker of RQ or Celery may not survive an outage of all nodes."""


def wait_until_backed_up(deployment):
    """Wait until `raftkv status` says that no write from before this call would be lost."""
    goal = max(node["last"] or 0 for node in deployment.status()["nodes"])

    def is_backed_up():
        return deployment.status()["report"]["backup_log"]["index"] >= goal

    wait_until("the backup to have the earlier writes", is_backed_up)


def lose_all_machines(deployment):
    for name in INITIAL_MEMBERS:
        deployment.nodes[name].kill()
    for name in INITIAL_MEMBERS:
        deployment.nodes[name].wait(DEADLINE_SECONDS)
        shutil.rmtree(deployment.prod / name / "data")


def restore(deployment):
    backup = deployment.settings["backup_to"], "--key-file", deployment.settings["backup_key_file"]
    deployment.run("backup", "verify", *backup)
    for name in INITIAL_MEMBERS:
        deployment.start(name)
    deployment.run("backup", "restore", backup[0], "--config", deployment.prod / "operator.toml", "--yes")
    assert [node["membership"] for node in deployment.status()["nodes"]] == ["voter"] * len(INITIAL_MEMBERS)


def test_losing_all_machines_twice(deployment):
    """Only work that `raftkv status` did not show as backed up may be lost. The second time follows a failover."""
    key_file = deployment.directory / "backup.key"
    key_file.write_text("the passphrase of this drill")
    deployment.settings |= {
        "backup_to": str(deployment.directory / "backups"),
        "backup_log_ms": "1s",
        "backup_key_file": str(key_file),
    }
    deployment.create_cluster()
    access, programs = deployment.access(deployment.start_balancer()), []
    with (
        running(KINDS, access, deployment.directory / "programs", programs) as wait_for_progress,
        raftkv.connect(access.raftkv_url, timeout=DEADLINE_SECONDS) as client,
    ):
        for has_failover in (False, True):
            lock = raftkv.Lock(client, "report", ttl=DEADLINE_SECONDS / 2)
            lock.acquire()
            token = lock.token
            backed_up = {program: len(program.acknowledged) for program in programs}
            if has_failover:
                deployment.nodes[deployment.followers_then_leader()[-1]].crash()
            wait_until_backed_up(deployment)
            lose_all_machines(deployment)
            for program, count in backed_up.items():
                del program.acknowledged[count:]

            restore(deployment)
            wait_until("the holder to learn that its lock has ended", lock.lost.is_set)
            with raftkv.Lock(client, "report") as successor:
                assert successor.token > token
            wait_for_progress()
        wait_until(
            "doctor to accept the backups", lambda: "ok       backups" in deployment.operate("doctor", check=False)
        )
