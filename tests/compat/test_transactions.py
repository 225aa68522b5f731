"""Transactions of either release work on mixed and held clusters, and while the machine version changes."""

import subprocess
import sys
from contextlib import ExitStack

import pytest

import raftkv
from raftkv.objects.transactions import cluster_check
from tests.compat.nodes import DEADLINE_S, NodeProcess, wait_until
from tests.compat.transfers import transfer

pytestmark = pytest.mark.long


def wait_for_both_programs(accounts):
    before = accounts.copy()
    wait_until("both programs", lambda: all(accounts.get(name, 0) > before.get(name, 0) + 1 for name in ("old", "new")))


def test_programs_of_both_releases_compete_through_an_upgrade(releases, tmp_path):
    release = releases("0.8.0")
    with ExitStack() as stack:
        first, second = nodes = [stack.enter_context(NodeProcess(tmp_path, name)) for name in ("n1", "n2")]
        members = "--cluster", ",".join(f"{node.name}={node.peer}" for node in nodes)
        first.start(*members, release=release)
        second.start(*members)
        url = f"raftkv://{first.client},{second.client}"
        client = stack.enter_context(raftkv.connect(url, timeout=DEADLINE_S))
        accounts, programs = raftkv.ReplicatedDict(client, "accounts"), []
        wait_until("version 7", lambda: second.status()["machine_version"] == 7)
        for name, options in ("old", release.options()), ("new", {}):
            command = [sys.executable, "-m", "tests.compat.transfers", url, name]
            programs.append(stack.enter_context(subprocess.Popen(command, **options)))
            stack.callback(programs[-1].kill)
        for node in nodes:
            node.lead()
            wait_for_both_programs(accounts)
        first.stop()
        first.start(*members)
        wait_until("version 8", lambda: second.status()["machine_version"] >= 8)
        transfer(client, "guarded")
        wait_for_both_programs(accounts)
        client.set("stop", "")
        assert [program.wait(DEADLINE_S) for program in programs] == [0, 0]
        assert sum(accounts.values()) == 0
        assert raftkv.ReplicatedList(client, "ledger") == [*range(1, 1 - accounts["bank"])]


def test_a_client_follows_the_version_down_and_up(releases, tmp_path, monkeypatch):
    """A restored cluster, or another group, can be older than the client believes."""
    monkeypatch.setattr(cluster_check, "_ASK_AGAIN_S", 0)
    with NodeProcess(tmp_path) as node, raftkv.connect(f"raftkv://{node.client}", timeout=DEADLINE_S) as client:
        counter = raftkv.ReplicatedCounter(client, "n")
        for release, version in (releases("0.8.0"), 7), (None, 7), (None, 8):
            node.start("--cluster", f"n1={node.peer}", "--max-machine-version", version, release=release)
            wait_until("the version", lambda version=version: node.status()["machine_version"] == version)
            monkeypatch.setattr(cluster_check, "_EXPECT_VERSION", version)
            total = client.transact(lambda t: counter.using(t).add(), "watched")
            assert (counter.get(), cluster_check.has_expect(client._pool.core)) == (total, version == 8)
            node.stop()
        assert total == 3
