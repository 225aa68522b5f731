"""A PySyncObj program can declare a restore or an existing cluster, and override an old-copy alarm."""

import re

import pytest
from structlog.testing import capture_logs

from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, addresses


@pytest.mark.long
def test_a_restored_node_waits_for_a_lost_voter_until_the_alarm_is_overridden(make, tmp_path, caplog):
    """Without the override, the two remaining nodes would never elect a leader."""
    places = addresses(3)

    def start(number, **conf):
        return make(own=places[number], others=places, journalFile=str(tmp_path / f"journal{number}"), **conf)

    first, second, third = map(start, range(3))
    assert [one.add(sync=True) for one in (first, second, third)] == [1, 2, 3]
    third.destroy_synchronous()
    second.destroy_synchronous()

    second = start(1, restored=True)

    def alarm():
        return re.search(r"trustCopy='(copy-[0-9a-f]{8})'", caplog.text)

    code = wait_until("the alarm is raised", alarm, SECONDS)[1]
    assert "--trust-copy" not in caplog.text
    second.destroy_synchronous()
    assert start(1, trustCopy=code).add(sync=True, timeout=SECONDS) == 4


def test_an_existing_cluster_starts_only_with_its_files(make, tmp_path, monkeypatch):
    """Without them the node would create an empty cluster."""
    conf = {"own": addresses(1)[0], "journalFile": str(tmp_path / "journal")}
    with capture_logs() as logs, monkeypatch.context() as patch:
        patch.setattr("raftkv.objects.syncobj.engine._START_SECONDS", 0.01)  # the constructor would wait in vain
        empty = make(**conf, initialClusterState="existing")
        wait_until("the wait", lambda: any(event["event"] == "cluster_not_found" for event in logs), SECONDS)
    assert not empty.isReady()
    empty.destroy_synchronous()
    first = make(**conf)
    first.add(sync=True)
    first.destroy_synchronous()
    assert make(**conf, initialClusterState="existing").add(sync=True) == 2
