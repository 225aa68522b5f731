"""The systems that are compared: real servers of each that is installed here. (raftkv's are in `test_run`.)"""

from __future__ import annotations

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftkv_bench import machine
from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.loads.kazoo_client import kazoo_load
from raftkv_bench.polling import NotMeasured, wait_for
from raftkv_bench.results import Notebook
from raftkv_bench.scenarios import Chapter, on, run
from raftkv_bench.systems import etcd
from raftkv_bench.systems.baseline import Sketch
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.null import Nothing
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.servers import Node, ReplicatedServers, Servers
from raftkv_bench.systems.zookeeper import ZooKeeper
from raftkv_bench.workloads import commands, latency
from tests.benchmarks.loads.test_generator import answering
from tests.benchmarks.test_scenarios import Silent


def test_etcd_is_credited_with_all_that_it_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its tool begins with the first key each time: to have 900 keys more than 100 it writes a thousand."""
    written: list[int] = []
    monkeypatch.setattr(etcd, "put_all", lambda endpoints, keys: written.append(keys))
    servers = Etcd(tmp_path)
    assert [servers.fill(100), servers.fill(1_000), servers.fill(1_000)] == [*written, 0] == [100, 1_000, 0]


@pytest.mark.parametrize(("version", "taken"), [("3.3.27", False), ("3.4.0", True), ("3.10.1-rc.0", True)])
def test_a_system_that_is_too_old_is_skipped(version: str, taken: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a line that says what to install."""
    monkeypatch.setattr(Etcd, "programs", ())
    monkeypatch.setattr(Etcd, "version", lambda: version)
    advice = f"version {version} is older than 3.4; on Debian: apt-get install etcd-server etcd-client"
    assert Etcd.missing() == (None if taken else advice)


def test_nodes_do_not_compile_themselves_at_each_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That would be half of the time of a restart, and no installed raftkv does it."""
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    assert "PYTHONDONTWRITEBYTECODE" not in Raftkv(tmp_path).environment()


def test_a_node_that_refuses_to_answer_tells_no_status(tmp_path: Path) -> None:
    """That is waited for, and ends no run: 2,000 neighbours can be more than it may have open files for."""
    with answering(b"-ERR max number of clients reached\r\n") as port:
        assert Raftkv(tmp_path).status(Node("n1", port, 0, 0, tmp_path)) is None


@pytest.mark.long
@pytest.mark.parametrize("system", [Etcd, Redis, ZooKeeper, Sketch, Nothing])
def test_a_system_starts_and_takes_load(system: type[Servers], tmp_path: Path) -> None:
    """It tells its version, answers writes and reads, and a follower that was killed comes back where there is one."""
    if (missing := system.missing()) is not None:
        pytest.skip(missing)
    assert system in (Sketch, Nothing) or system.version()[0].isdigit()
    with system(tmp_path) as servers:
        for operation in ("SET", "GET"):
            try:
                measured = servers.closed_loop(Load(operation, 2, 0.1, keys=100))
            except NotMeasured:
                assert system in (Etcd, Nothing)  # their load generators come from elsewhere
            else:
                assert measured.per_second > 0
                assert 0 < measured.p50_ms <= measured.p99_ms
        if isinstance(servers, ReplicatedServers):
            leader = servers.wait_for_leader()
            follower = next(node for node in servers.nodes if node != leader)
            servers.kill(follower)
            servers.writer(leader, 10.0)()
            servers.start(follower)
            servers.wait_until_caught_up(follower)


@pytest.mark.long
def test_zookeeper_is_asked_at_a_rate(tmp_path: Path) -> None:
    """Never for more, however quick it is."""
    if (missing := ZooKeeper.missing()) is not None:
        pytest.skip(missing)
    with ZooKeeper(tmp_path) as servers:
        measured = kazoo_load(servers.wait_for_leader().client_port, Load("SET", 8, 1.0), rate=20)
    assert 0 < measured.per_second <= 20 / 0.95  # the last is due after 0.95 s
    assert 0 < measured.p50_ms <= measured.p99_ms


def test_processors_at_work_are_counted_by_the_accounts_of_the_system(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that waits for a disk is idle."""
    told = iter(["0 0 0 0 0 0 0 0", *["40 0 20 10 10 0 0 0"] * 100_000])
    monkeypatch.setattr(machine, "_STAT", Mock(read_text=lambda: f"cpu {next(told)} 9 9\ncpu0 1\ncpu1 1\nintr 5\n"))
    with machine.processors_at_work(0.01) as at_work:
        wait_for("a period", lambda: at_work)
    assert at_work[0] == 1.5


@pytest.mark.long
def test_etcd_is_asked_for_what_its_tool_has(tmp_path: Path) -> None:
    """A rate, one key and transactions, in the rows of the others."""
    if (missing := Etcd.missing()) is not None or shutil.which("benchmark") is None:
        pytest.skip(missing or "etcd's benchmark is not on the path")

    def measure(servers: Etcd, notebook: Notebook) -> None:
        latency.of_etcd(servers, notebook, rates=(200,), seconds=0.1)
        commands.of_etcd(servers, notebook, seconds=0.1)

    results = run("test", [Chapter("etcd", on(measure, Etcd))], [], tmp_path, Silent())
    found = {figure.name: figure.median for figure in results.figures}
    assert results.failed == []
    assert 0 < found["SET, 200 a second: done"] < 210
    assert found.keys() & commands.KINDS.keys() == {commands.HOT_NAME, commands.BATCH_NAME}
