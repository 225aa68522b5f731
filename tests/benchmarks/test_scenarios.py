"""The order of a run, what it does about failures and missing systems, and a tiny one with real servers."""

from __future__ import annotations

import shutil
import signal
import sys
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv_bench import command, suites
from raftkv_bench.machine import fsyncs_beside
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.resp import ask
from raftkv_bench.results import Notebook, Results
from raftkv_bench.scenarios import Chapter, Measure, on, run
from raftkv_bench.systems import zookeeper
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.null import Nothing
from raftkv_bench.systems.raftkv import ImpatientRaftkv, Raftkv, installed_for
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.servers import Node, Servers, in_new_directory
from raftkv_bench.systems.zookeeper import ZooKeeper
from raftkv_bench.workloads import failover, latency, throughput
from raftkv_bench.workloads.restart import with_nothing
from raftkv_bench.workloads.soak import soak

FULL = Path("/dev/full")


class Silent:
    """Keeps the turns that it is told of."""

    def __init__(self) -> None:
        self.turns: list[str] = []

    def turn(self, title: str, system: str, round_: str) -> None:
        """The next turn begins."""
        self.turns.append(system)

    def say(self, text: str) -> None:
        """Nobody listens."""


def noting(error: BaseException | None = None) -> Measure:
    """A turn that notes a figure, and then ends with `error`."""

    def measure(directory: Path, notebook: Notebook) -> None:
        (directory / "n1.log").touch()
        notebook.figure("figure", 1.0, "/s")
        if error is not None:
            raise error

    return measure


def counted(results: Results) -> dict[str, int]:
    """How many rounds each system has of its figure."""
    return {figure.system: len(figure.values) for figure in results.figures}


def test_systems_take_turns_in_each_round(tmp_path: Path) -> None:
    """A B A B, each in a directory of its own that is gone afterwards."""
    progress = Silent()
    results = run("test", [Chapter("one", {"A": noting(), "B": noting()}, rounds=2)], [], tmp_path, progress)
    assert progress.turns == ["A", "B", "A", "B"]
    assert counted(results) == {"A": 2, "B": 2}
    assert list(tmp_path.iterdir()) == []


def test_a_failed_turn_keeps_its_logs_and_the_others_go_on(tmp_path: Path) -> None:
    """What failed is named with the directory of its logs; what has no tool is skipped, and named once."""
    turns = {"A": noting(BenchmarkFailed("no leader")), "B": noting(NotMeasured("no tool")), "C": noting()}
    results = run("test", [Chapter("one", turns, rounds=2)], [], tmp_path, Silent())
    kept = sorted(tmp_path.iterdir())
    assert results.failed == [f"one, A: no leader; the logs are in {directory}" for directory in kept]
    assert [(directory / "n1.log").exists() for directory in kept] == [True, True]
    assert results.skipped == ["B: no tool"]
    assert counted(results)["C"] == 2


def test_an_unforeseen_error_ends_its_turn_alone(tmp_path: Path) -> None:
    """Half an hour of measurements is not lost for it."""
    results = run("test", [Chapter("one", {"A": noting(KeyError("header")), "B": noting()})], [], tmp_path, Silent())
    assert [line.partition(";")[0] for line in results.failed] == ["one, A: KeyError('header')"]
    assert counted(results)["B"] == 1


def test_no_turn_begins_when_the_time_is_over(tmp_path: Path) -> None:
    """What is left out is named with its round, and nothing of it is counted."""
    results = run("test", [Chapter("one", {"A": noting(), "B": noting()})], [], tmp_path, Silent(), limit_s=0.0)
    assert results.skipped == ["A: no time was left for round 1 of one", "B: no time was left for round 1 of one"]
    assert (results.figures, results.failed) == ([], [])


def test_an_interrupted_run_has_what_was_measured_before(tmp_path: Path) -> None:
    """Ctrl-C ends the run, not its results."""
    results = run(
        "test",
        [Chapter("one", {"A": noting(), "B": noting(KeyboardInterrupt()), "C": noting()})],
        [],
        tmp_path,
        Silent(),
    )
    assert counted(results) == {"A": 1, "B": 1}
    assert results.failed == ["interrupted"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.skipif(not FULL.exists(), reason="only Linux has a file that is always full")
def test_a_full_disk_ends_the_run_and_not_its_results(tmp_path: Path) -> None:
    """What was measured before is there, and the error names the disk and what it said."""

    def fill(directory: Path, notebook: Notebook) -> None:
        notebook.figure("figure", 1.0, "/s")
        (tmp_path / "fsync").symlink_to(FULL)

    results = run("test", [Chapter("one", {"A": fill}), Chapter("two", {"A": noting()})], [], tmp_path, Silent())
    assert counted(results) == {"A": 1}
    assert results.failed == [f"the disk of {tmp_path} does not take 4 KiB more: No space left on device"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.skipif(not FULL.exists(), reason="only Linux has a file that is always full")
def test_who_waits_for_the_disk_beside_the_nodes_says_that_it_is_full(tmp_path: Path) -> None:
    """That is said when the measurement is over, unless it has failed itself: then its own error counts."""
    (tmp_path / "fsync").symlink_to(FULL)
    with pytest.raises(BenchmarkFailed, match="No space left on device"), fsyncs_beside(tmp_path):
        pass
    (tmp_path / "fsync").symlink_to(FULL)
    with pytest.raises(BenchmarkFailed, match="no leader"), fsyncs_beside(tmp_path):
        raise BenchmarkFailed("no leader")


def test_who_waits_for_the_disk_beside_the_nodes_tells_how_long(tmp_path: Path) -> None:
    """There is a figure however short it was, and nothing is left on the disk."""
    with fsyncs_beside(tmp_path) as fsyncs:
        pass
    assert min(fsyncs) > 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("system", "package"),
    [(Etcd, "etcd-server etcd-client"), (Redis, "redis-server redis-tools"), (ZooKeeper, "zookeeper")],
)
def test_what_is_not_installed_is_skipped_with_how_to_install_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, system: type[Servers], package: str
) -> None:
    """The line names the packages, and nothing is counted."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("ZOOKEEPER_HOME", raising=False)
    monkeypatch.setattr(zookeeper, "DEBIAN_JAR", tmp_path / "zookeeper.jar")
    results = run("test", [Chapter("one", {system.name: noting()})], [system], tmp_path, Silent())
    assert len(results.skipped) == 1
    assert results.skipped[0].startswith(f"{system.name}: ")
    assert results.skipped[0].endswith(f"on Debian: apt-get install {package}")
    assert (results.figures, results.systems) == ([], [])


def test_without_the_extra_the_command_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    """One line and exit code 1, and no measurement."""
    monkeypatch.setattr(command, "find_spec", lambda module: None if module == "kazoo" else module)
    done = CliRunner().invoke(command.bench, ["quick"])
    assert (done.exit_code, done.stderr) == (1, "Error: this needs kazoo: pip install kazoo\n")


@pytest.mark.parametrize(("cpu_us", "rate", "code"), [(150.0, 100.0, 1), (105.0, 50.0, 0), (60.0, 200.0, 0)])
def test_a_version_that_needs_more_processor_time_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cpu_us: float, rate: float, code: int
) -> None:
    """`raftkv bench against` ends with exit code 1 for that alone: fewer requests a second may come from a busy machine."""

    def turn(values: dict[str, float]) -> Measure:
        def measure(directory: Path, notebook: Notebook) -> None:
            for unit, value in values.items():
                notebook.figure("SET", value, unit)

        return measure

    turns = {"raftkv": turn({"us": cpu_us, "/s": rate}), "the other": turn({"us": 100.0, "/s": 100.0})}
    monkeypatch.setattr(suites, "against", lambda other, rounds: [Chapter("Two versions", turns, rounds)])
    monkeypatch.setattr("signal.signal", lambda *_: None)
    done = CliRunner().invoke(command.bench, ["against", sys.executable, "--rounds", "2", "--output", str(tmp_path)])
    assert done.exit_code == code, done.output


def test_a_version_that_was_not_measured_does_not_pass(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a load generator `raftkv bench against` says what is missing."""
    turns = dict.fromkeys(("raftkv", "the other"), noting(NotMeasured("no tool")))
    monkeypatch.setattr(suites, "against", lambda other, rounds: [Chapter("Two versions", turns)])
    monkeypatch.setattr("signal.signal", lambda *_: None)
    done = CliRunner().invoke(command.bench, ["against", sys.executable, "--output", str(tmp_path)])
    assert done.exit_code == 1
    assert "no processor time was measured: raftkv: no tool" in done.stderr


def test_an_interpreter_without_raftkv_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`raftkv bench against` says what that one said, and leaves nothing behind."""
    monkeypatch.setattr("signal.signal", lambda *_: None)
    bare = tmp_path / "python"
    bare.write_text(f'#!/bin/sh\nexec {sys.executable} -S -I "$@"\n', encoding="utf-8")  # without site-packages
    bare.chmod(0o755)
    done = CliRunner().invoke(command.bench, ["against", str(bare), "--data-dir", str(tmp_path)])
    assert (done.exit_code, list(tmp_path.iterdir())) == (1, [bare])
    assert "No module named 'raftkv'" in done.stderr


def test_a_place_for_the_results_that_cannot_be_is_refused_before_anything_is_measured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else all would be lost in the end."""
    measured: list[Path] = []
    monkeypatch.setattr(
        suites, "quick", lambda: [Chapter("one", {"A": lambda directory, notebook: measured.append(directory)})]
    )
    monkeypatch.setattr("signal.signal", lambda *_: None)
    (tmp_path / "file").touch()
    done = CliRunner().invoke(
        command.bench, ["quick", "--output", str(tmp_path / "file" / "out"), "--data-dir", str(tmp_path)]
    )
    assert isinstance(done.exception, OSError)
    assert (measured, [path.name for path in tmp_path.iterdir()]) == ([], ["file"])


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGHUP")
@pytest.mark.parametrize("nohup", [False, True])
def test_a_run_ends_in_order_when_its_terminal_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nohup: bool
) -> None:
    """Else redis-server, which ignores that signal, would go on for ever. Under nohup the run goes on."""
    handled: list[int] = []
    monkeypatch.setattr(
        "signal.getsignal", lambda number: signal.SIG_IGN if nohup and number == signal.SIGHUP else signal.SIG_DFL
    )
    monkeypatch.setattr("signal.signal", lambda number, _: handled.append(number))
    monkeypatch.setattr(suites, "quick", lambda: [Chapter("one", {"A": noting()})])
    CliRunner().invoke(command.bench, ["quick", "--output", str(tmp_path / "out"), "--data-dir", str(tmp_path)])
    assert (signal.SIGHUP in handled) != nohup
    assert signal.SIGTERM in handled


def test_an_unknown_system_is_refused_with_those_that_there_are() -> None:
    """Before anything is started."""
    done = CliRunner().invoke(command.bench, ["quick", "--system", "consul"])
    assert done.exit_code == 2
    assert "there is no system consul; there are Redis, etcd, nothing, raftkv" in done.stderr


def test_an_unknown_chapter_is_refused_with_those_that_there_are() -> None:
    """Before anything is started."""
    done = CliRunner().invoke(command.bench, ["quick", "--chapter", "lunch"])
    assert done.exit_code == 2
    assert "there are SET and GET; Pipelined;" in done.stderr


def test_chapters_are_chosen_by_a_part_of_their_title() -> None:
    """In any case of letters."""
    chapters, systems = command._chosen(suites.full(), ["raftkv"], ["bad NEIGHBOURS"])
    assert [chapter.title.partition(":")[0] for chapter in chapters] == ["Beside bad neighbours"]
    assert systems == [Raftkv]


def test_every_system_of_a_suite_is_described() -> None:
    """Whoever has a turn is among the systems, so that its version is told, or is a part of one that is."""
    for chapter in [*suites.quick(), *suites.full()]:
        described = tuple(system.name for system in suites.taking_part([chapter]))
        assert all(name.startswith(described) for name in chapter.turns)


def test_no_server_outlives_a_failure(tmp_path: Path) -> None:
    """Whatever is raised while servers run, they are ended."""
    answers: list[bytes | None] = []
    servers = Nothing(tmp_path)

    def fail() -> None:
        with servers:
            answers.append(ask(servers.nodes[0].client_port, b"PING"))
            raise RuntimeError("meanwhile")

    with pytest.raises(RuntimeError, match="meanwhile"):
        fail()
    assert [*answers, ask(servers.nodes[0].client_port, b"PING")] == [b"+OK", None]


def test_a_server_that_ends_by_itself_is_not_waited_for(tmp_path: Path) -> None:
    """The error names it at once; its logs say why it has ended."""

    class Broken(Nothing):
        def command(self, node: Node) -> list[str]:
            return [sys.executable, "-c", "import sys; sys.exit(3)"]

    with pytest.raises(BenchmarkFailed, match="n1 has ended by itself, with exit code 3"), Broken(tmp_path):
        pass


def test_an_interrupted_measurement_leaves_no_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C in `python -m raftkv_bench.guarantees`: nobody would look for the nodes' directories."""

    def interrupted(directory: Path) -> None:
        (directory / "n1").mkdir()
        raise KeyboardInterrupt

    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(KeyboardInterrupt):
        in_new_directory(interrupted)
    assert list(tmp_path.iterdir()) == []


def a_little_of_all(servers: Raftkv, notebook: Notebook) -> None:
    """With few requests."""
    latency.at_rates(servers, notebook, rates=(100,), seconds=0.2)
    throughput.by_clients(servers, notebook, clients=(2,), seconds=0.1)
    failover.leader_killed(servers, notebook, times=1)


@pytest.mark.long
def test_a_tiny_run_measures_raftkv(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`raftkv bench quick` with few requests: real nodes, real load, a killed leader, and files that tell of it."""
    monkeypatch.setattr(suites, "quick", lambda: [Chapter("A little", on(a_little_of_all, Raftkv))])
    monkeypatch.setattr("signal.signal", lambda *_: None)  # SIGTERM stays with pytest
    done = CliRunner().invoke(command.bench, ["quick", "--output", str(tmp_path / "out"), "--data-dir", str(tmp_path)])
    assert done.exit_code == 0, done.output
    assert [path.name for path in tmp_path.iterdir()] == ["out"]
    page = (tmp_path / "out" / "report.md").read_text(encoding="utf-8")
    rows = ["SET, 100 a second: p50 | ms", "no write for, longest | ms"]
    rows += ["GET, 2 clients | /s"] if shutil.which("redis-benchmark") is not None else []
    assert [row for row in rows if f"\n| {row} | " not in page] == []
    compared = CliRunner().invoke(command.bench, ["compare", *[str(tmp_path / "out" / "results.json")] * 2])
    assert compared.exit_code == 0
    assert "no write for, longest" in compared.stdout


@pytest.mark.long
def test_a_soak_takes_as_long_as_it_is_told(tmp_path: Path) -> None:
    """A part of a minute too."""
    chapter = Chapter("Soak", on(partial(soak, minutes=0.01, rate=200), Raftkv))
    results = run("test", [chapter], [], tmp_path, Silent())
    assert results.failed == []
    assert [curve.x[0] < 1 for curve in results.curves] == [True] * 4


@pytest.mark.long
def test_a_follower_that_lost_everything_comes_back(tmp_path: Path) -> None:
    """It gets all data from the others, and counts again."""
    chapter = Chapter("An empty follower", on(partial(with_nothing, megabytes=1), Raftkv))
    results = run("test", [chapter], [], tmp_path, Silent())
    assert results.failed == []
    assert {figure.name for figure in results.figures} == {
        "an empty follower catches up",
        "writes meanwhile",
        "slowest write meanwhile",
    }


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGSTOP")
def test_a_frozen_leader_is_replaced_when_it_was_silent_for_long_enough(tmp_path: Path) -> None:
    """No connection tells the others of it, as one would of a kill: they wait for their timeout, from when they heard it last."""
    chapter = Chapter("Leader frozen", on(partial(failover.leader_frozen, times=1), ImpatientRaftkv))
    results = run("test", [chapter], [], tmp_path, Silent())
    assert results.failed == []
    found = {figure.name: figure.median for figure in results.figures}
    assert found["slowest write, with its tries"] >= found["no write for, longest"] > 200


@pytest.mark.long
def test_another_version_is_not_taken_from_the_current_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever measures a checkout stands in it, or has PYTHONPATH lead to it, and Python looks there first: both versions would be the same
    one."""
    decoy = tmp_path / "raftkv"
    decoy.mkdir()
    (decoy / "__init__.py").write_text("raise SystemExit('taken from the current directory')\n", encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    for system in (Raftkv, installed_for(sys.executable)):
        if system is not Raftkv:
            monkeypatch.setenv("PYTHONPATH", str(tmp_path))
        assert system.version().startswith(Raftkv.version())
        with system(tmp_path / system.name) as servers:
            servers.wait_for_leader()
