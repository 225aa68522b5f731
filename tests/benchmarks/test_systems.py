"""Tests for the compared systems, with real servers where installed. raftkv itself is in `test_scenarios`."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftkv_bench import machine
from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.loads.kazoo_client import kazoo_load
from raftkv_bench.polling import NotMeasured, wait_for
from raftkv_bench.results import Recorder
from raftkv_bench.scenarios import Scenario, on, run
from raftkv_bench.systems import etcd
from raftkv_bench.systems.baseline import Baseline
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.null import NullServer
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.servers import Node, ReplicatedServers, Servers
from raftkv_bench.systems.zookeeper import ZooKeeper
from raftkv_bench.workloads import commands, latency
from tests.benchmarks.fixed_reply_server import answering
from tests.benchmarks.recording_progress import RecordingProgress


def test_etcd_is_credited_with_all_that_it_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd's tool always starts from the first key, so growing from 100 to 1,000 keys writes 1,000."""
    written: list[int] = []
    monkeypatch.setattr(etcd, "put_all", lambda endpoints, keys: written.append(keys))
    servers = Etcd(tmp_path)
    assert [servers.fill(100), servers.fill(1_000), servers.fill(1_000)] == [*written, 0] == [100, 1_000, 0]


@pytest.mark.parametrize(("version", "taken"), [("3.3.27", False), ("3.4.0", True), ("3.10.1-rc.0", True)])
def test_a_system_that_is_too_old_is_skipped(version: str, taken: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The message says what to install."""
    monkeypatch.setattr(Etcd, "programs", ())
    monkeypatch.setattr(Etcd, "version", lambda: version)
    advice = f"version {version} is older than 3.4; on Debian: apt-get install etcd-server etcd-client"
    assert Etcd.missing() == (None if taken else advice)


def test_nodes_do_not_compile_themselves_at_each_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Compiling would take half of the restart time, and an installed raftkv does not do it."""
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    assert "PYTHONDONTWRITEBYTECODE" not in Raftkv(tmp_path).environment()


def test_an_error_reply_gives_no_status(tmp_path: Path) -> None:
    """The caller retries instead of failing: 2,000 neighbours can exceed a node's open file limit."""
    with answering(b"-ERR max number of clients reached\r\n") as port:
        assert Raftkv(tmp_path).status(Node("n1", port, 0, 0, tmp_path)) is None


@pytest.mark.long
@pytest.mark.parametrize("system", [Etcd, Redis, ZooKeeper, Baseline, NullServer])
def test_a_system_starts_and_takes_load(system: type[Servers], tmp_path: Path) -> None:
    """The system reports a version and serves writes and reads, and a killed follower catches up."""
    if (missing := system.missing()) is not None:
        pytest.skip(missing)
    assert system in (Baseline, NullServer) or system.version()[0].isdigit()
    with system(tmp_path) as servers:
        for operation in ("SET", "GET"):
            try:
                measured = servers.closed_loop(Load(operation, 2, 0.1, keys=100))
            except NotMeasured:
                assert system in (Etcd, NullServer)  # their load generators are installed separately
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
    """The rate is never exceeded, however fast the server is."""
    if (missing := ZooKeeper.missing()) is not None:
        pytest.skip(missing)
    with ZooKeeper(tmp_path) as servers:
        measured = kazoo_load(servers.wait_for_leader().client_port, Load("SET", 8, 1.0), rate=20)
    assert 0 < measured.per_second <= 20 / 0.95  # the last is due after 0.95 s
    assert 0 < measured.p50_ms <= measured.p99_ms


def test_busy_cores_are_read_from_proc_stat(monkeypatch: pytest.MonkeyPatch) -> None:
    """A core in I/O wait counts as idle."""
    reported = iter(["0 0 0 0 0 0 0 0", *["40 0 20 10 10 0 0 0"] * 100_000])
    monkeypatch.setattr(machine, "_STAT", Mock(read_text=lambda: f"cpu {next(reported)} 9 9\ncpu0 1\ncpu1 1\nintr 5\n"))
    with machine.busy_cores(0.01) as busy:
        wait_for("a period", lambda: busy)
    assert busy[0] == 1.5


@pytest.mark.long
def test_etcd_runs_the_loads_that_its_tool_supports(tmp_path: Path) -> None:
    """The fixed-rate, single-key and transaction figures use the same rows as the other systems."""
    if (missing := Etcd.missing()) is not None or shutil.which("benchmark") is None:
        pytest.skip(missing or "etcd's benchmark is not on the path")

    def measure(servers: Etcd, recorder: Recorder) -> None:
        latency.measure_etcd(servers, recorder, rates=(200,), seconds=0.1)
        commands.measure_etcd(servers, recorder, seconds=0.1)

    results = run("test", [Scenario("etcd", on(measure, Etcd))], [], tmp_path, RecordingProgress())
    found = {figure.name: figure.median for figure in results.figures}
    assert results.failed == []
    assert 0 < found["SET at 200/s: completed"] < 210
    assert found.keys() & commands.KINDS.keys() == {commands.HOT_NAME, commands.BATCH_NAME}
