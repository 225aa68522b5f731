"""Runs of the list-append workload, and the options of `raftkv chaos` for it."""

import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from raftkv.testing.fault_proxy import Impairment
from raftkv_cli.chaos.append.clients import TRANSACT
from raftkv_cli.chaos.append.protocols import PROTOCOLS
from raftkv_cli.chaos.append.run import COMMITS_PER_FAULT, AppendRun
from raftkv_cli.chaos.nemesis import Action, Change, Kind, Nemesis
from raftkv_cli.chaos.phases import Settings
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="there is no chaos on Windows")

SETTINGS = Settings(seed=1, seconds=600.0, clients=4, min_rate=0.01)
"""The run ends when its actions do."""


def commit_more(run: AppendRun, count: int) -> None:
    enough = run._clients.succeeded + count
    wait_until(f"{count} more transactions", lambda: run._clients.succeeded >= enough, DEADLINE_SECONDS)


@pytest.mark.long
def test_the_history_is_strictly_serializable_through_membership_changes(tmp_path: Path) -> None:
    def actions() -> Iterator[Action]:
        for change in Change:
            commit_more(run, 150)
            while not run._nemesis.counts[change]:
                yield Action(change, 1, 0.5, 0.0)
            run._nemesis.heal()

    run = AppendRun(SETTINGS, tmp_path, actions=actions())
    report = run.run()
    assert (report.findings, report.anomalies) == ([], [])
    assert report.faults == dict.fromkeys(Change, 1)
    assert set(report.committed) == {*PROTOCOLS, TRANSACT}


@pytest.mark.long
def test_local_reads_fail_the_check(tmp_path: Path) -> None:
    """While the links are slow, a follower learns of a commit long after the leader has acknowledged it."""

    def actions() -> Iterator[Action]:
        commit_more(run, 50)
        run._links.impose(delay := Impairment(delay_s=0.02), run._links.pairs)
        commit_more(run, 400)
        run._links.lift(delay)
        yield from ()

    run = AppendRun(SETTINGS, tmp_path, "local", actions())
    report = run.run()
    assert not report.ok
    assert report.findings == []
    assert any(anomaly.name.endswith("-realtime") for anomaly in report.anomalies)


@pytest.mark.parametrize("faults", [1, 3])
def test_a_fault_waits_until_the_clients_have_committed_enough(tmp_path: Path, faults: int) -> None:
    run = AppendRun(SETTINGS, tmp_path)
    run._recorder.close()
    run._clients = SimpleNamespace(succeeded=faults * COMMITS_PER_FAULT - 1)
    run._nemesis = nemesis = Nemesis(Mock(), Mock(), Mock(), "n3")
    undo = Mock(return_value=True)
    nemesis._acts[Kind.DELAY] = lambda rng: undo
    nemesis.run([Action(Kind.DELAY, 1, 0.0, 0.0)] * 5, 1.0, run._must_wait)
    assert nemesis.counts.total() == undo.call_count == faults


@pytest.fixture
def chaos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Invokes the command with runs that start no cluster, and record one fault."""

    def run_cluster(run: AppendRun) -> None:
        run._recorder.fault(f"seed {run.settings.seed}")
        run._recorder.close()
        run._answered = 1
        if run.settings.seed == 13:
            raise KeyboardInterrupt

    monkeypatch.setattr(AppendRun, "_run_cluster", run_cluster)
    monkeypatch.setattr("raftkv_cli.chaos.disk_full.SmallDisk._mount", lambda disk: "not in this test")
    monkeypatch.setattr("signal.signal", lambda *_: None)  # SIGTERM stays with pytest
    monkeypatch.chdir(tmp_path)

    def invoke(*options: str) -> Result:
        return CliRunner().invoke(main, ["chaos", "--dir", "runs", *options])

    return invoke


def test_each_run_that_passes_leaves_only_its_own_history(chaos, tmp_path: Path) -> None:
    assert chaos("--workload", "append", "--history", "h.edn", "--seed", "5", "--runs", "2").exit_code == 0
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["h-5.edn", "h-6.edn", "runs"]
    assert ":seed-6" in (tmp_path / "h-6.edn").read_text()


def test_an_interrupted_run_writes_its_history(chaos, tmp_path: Path) -> None:
    assert chaos("--workload", "append", "--history", "h.edn", "--seed", "13").exit_code != 0
    assert ":seed-13" in (tmp_path / "h.edn").read_text()


@pytest.mark.parametrize(
    "options", [("--read", "local"), ("--history", "h.edn"), ("--workload", "append", "--history", "missing/h.edn")]
)
def test_unusable_options_are_refused_before_the_run(chaos, tmp_path: Path, options: tuple[str, ...]) -> None:
    assert chaos(*options).exit_code == 2
    assert list(tmp_path.iterdir()) == []
