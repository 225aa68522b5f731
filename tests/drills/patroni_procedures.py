"""The procedures of the manual's page on Patroni, as a program that `test_patroni` runs in its namespaces."""

import re
import shutil
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.drills.patroni_cluster import COMMANDS, LAUNCHER, PatroniCluster
from tests.waiting import run_program, wait_until

GUIDE = Path(__file__).parents[2] / "docs/guides/pysyncobj.md"


def start_on_pysyncobj(cluster):
    for member in cluster.members:
        member.start()
    cluster.check_replication(cluster.members)
    cluster.primary().patronictl("edit-config", "--force", "--set", "mark=kept")


@contextmanager
def patroni_stopped(cluster):
    """Stop Patroni everywhere, for a block that starts it again. No PostgreSQL may restart or change its role."""
    primary, postmasters = cluster.primary(), [member.postmaster() for member in cluster.members]
    primary.patronictl("pause", "--wait")
    for member in [*cluster.others(primary), primary]:
        member.process.stop()
    yield primary
    wait_until("all to be back", lambda: all(member.get("patroni").get("pause") for member in cluster.members))
    wait_until("the primary to have the leader key", lambda: primary.get("leader"))
    primary.patronictl("resume", "--wait")
    assert cluster.primary() is primary
    assert [member.postmaster() for member in cluster.members] == postmasters


def move_in(cluster):
    with patroni_stopped(cluster) as first:
        cluster.launcher = LAUNCHER
        factory = re.search(r"(?s)# move_in\.py\n(.*?)```", GUIDE.read_text())[1]
        (first.home / "move_in.py").write_text(factory.replace("/etc/patroni.yml", str(first.config)))
        files = [f"--{kind}={path}" for kind in ("journal", "dump") if (path := Path(f"{first.files}.{kind}")).exists()]
        run_program([*LAUNCHER, "raftkv", "import", "pysyncobj", "--factory", "move_in:make", *files], cwd=first.home)
        first.start(alone=True)
        first.wait_for_status("has_quorum: True", "revision: raftkv")
        for member in cluster.others(first):
            member.start()


def switch_over(cluster):
    old = cluster.primary()
    new = cluster.others(old)[0]
    old.patronictl("switchover", "--force", "--candidate", new.name)
    wait_until("the candidate to be the primary", lambda: new.get("primary"))


def kill_the_primary(cluster):
    old = cluster.primary()
    old.crash()
    cluster.check_replication(cluster.others(old))
    old.start()


def change_the_password(cluster):
    """The first attempt forgets the previous password."""
    with patroni_stopped(cluster):
        previous, cluster.password = cluster.password, "the second password"
        for member in cluster.members:
            member.start()
        for member in cluster.members:
            member.wait_for_log("signed with another password")
        for member in cluster.members:
            assert not member.get("patroni"), "Patroni runs on an empty state"
            member.process.crash()
        for member in cluster.members:
            member.start(RAFTKV_SYNCOBJ_PREVIOUS_PASSWORD=previous)


def shrink_and_grow(cluster):
    """The member returns as a witness without PostgreSQL, and then with it."""
    primary = cluster.primary()
    leaving = cluster.others(primary)[0]
    leaving.process.stop()
    assert "SUCCESS" in primary.admin("-remove", leaving.address)
    primary.wait_for_status("partner_nodes_count: 1")
    cluster.check_replication(cluster.others(leaving))
    shutil.rmtree(leaving.data_dir)
    leaving.start("patroni_raft_controller")
    leaving.wait_for_status("partner_nodes_count: 2", "has_quorum: True", "revision: raftkv")
    leaving.process.stop()
    leaving.start()


def recover_from_a_lost_majority(cluster):
    survivor = cluster.primary()
    for member in cluster.others(survivor):
        member.crash()
        shutil.rmtree(member.data_dir)
    survivor.wait_for_status("has_quorum: False")
    survivor.process.stop()
    run_program([COMMANDS / "raftkv", "recover", "--data-dir", survivor.data_dir, "--cluster-name", "raftkv"])
    survivor.start()
    survivor.wait_for_status("has_quorum: True")
    cluster.check_replication([survivor])
    for member in cluster.others(survivor):
        member.start()


def main(directory):
    cluster = PatroniCluster(Path(directory))
    for procedure in (
        start_on_pysyncobj,
        move_in,
        switch_over,
        kill_the_primary,
        change_the_password,
        shrink_and_grow,
        recover_from_a_lost_majority,
    ):
        sys.stderr.write(f"{procedure.__name__}\n")
        procedure(cluster)
        cluster.check_replication(cluster.members)
        primary = cluster.primary()
        assert "mark: kept" in primary.patronictl("show-config")
        primary.wait_for_status("has_quorum: True", "partner_nodes_count: 2", "readonly_nodes_count: 0")


if __name__ == "__main__":
    main(*sys.argv[1:])
