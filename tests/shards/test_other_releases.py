"""Nodes and commands that know nothing of sharding, beside those that do."""

from __future__ import annotations

import subprocess
import sys

import pytest

import raftkv
from raftkv.testing import Cluster
from raftkv_cli.devcluster.processes import Ports, plan
from tests.compat.conftest import releases
from tests.shards.commands import run
from tests.shards.tally import Tally

__all__ = ["releases"]

pytestmark = pytest.mark.long

WAIT_S = 60
RAFTKV = sys.executable, "-m", "raftkv_cli"


def statistics_after_use(url):
    """Do what needs the slot map in a sharded cluster, and return the node's counts of commands and errors."""
    with raftkv.connect(url, timeout=WAIT_S) as client:
        assert client.groups() == {"home": client}
        assert client.pipeline().set("a", 1).dbsize().execute() == [True, 1]
        with client.transaction() as transaction:
            transaction.keys("*").incr("a")
        with client.subscribe(patterns="*") as events, Tally.replicated(client, "tally") as tally:
            assert [events.get(1.1), events.get(0), tally.add()] == [None, None, 1]
        return client.execute("INFO", "commandstats", "errorstats")


def test_an_embedded_node_is_not_asked_for_the_map():
    """It cannot be sharded."""
    with Cluster(1) as cluster:
        assert b"raftkv.shards" not in statistics_after_use(cluster.url)


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["0.2.0", "0.3.0"])
def test_an_earlier_release_is_not_asked_for_the_map(releases, tmp_path, name):
    """It would count each request as an error."""
    [spec] = plan(tmp_path, Ports.free(1))
    options = f"--name n1 --client {spec.client} --peer {spec.peer} --cluster n1={spec.peer}".split()
    with subprocess.Popen([*RAFTKV, "node", "--data-dir", spec.data_dir, *options], **releases(name).options()) as node:
        try:
            assert b"errorstat_ERR" not in statistics_after_use(f"raftkv://{spec.client}")
        finally:
            node.kill()


def test_an_earlier_release_cannot_back_up_one_group_as_the_whole(two_groups, releases, tmp_path):
    """A nightly job that was not upgraded fails, instead of silently leaving out the other groups."""
    command = [*RAFTKV, "backup", "create", tmp_path / "old", "--server", two_groups.url]
    old = subprocess.run(command, capture_output=True, text=True, check=False, **releases("0.3.0").options())
    assert old.returncode == 1
    assert "0.4.0" in old.stderr
    assert "all 2 groups" in run(two_groups.url, "backup", "create", tmp_path / "new", "--allow-stale")
