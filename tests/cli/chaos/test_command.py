"""What `raftkv chaos` keeps of a run that fails or is interrupted."""

import sys
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from raftkv_cli.chaos.command import chaos
from raftkv_cli.chaos.run import Report, Run
from raftkv_cli.chaos.split import VICTIMS, SplitReport, SplitRun


@pytest.mark.skipif(sys.platform == "win32", reason="there is no chaos on Windows")
@pytest.mark.parametrize("how", [KeyboardInterrupt, SystemExit])
def test_an_interrupted_run_leaves_no_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: type[BaseException]
) -> None:
    """Neither by Ctrl-C nor by SIGTERM: the same seed can be run again."""

    def interrupted(run: Run) -> Report:
        (run.directory / "n1").mkdir()
        raise how

    monkeypatch.setattr(Run, "run", interrupted)
    monkeypatch.setattr("signal.signal", lambda *_: None)  # SIGTERM stays with pytest
    CliRunner().invoke(chaos, ["--seed", "1", "--dir", str(tmp_path)])
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_a_later_run_leaves_a_failed_runs_report_and_logs(tmp_path, monkeypatch, options):
    findings = [[], ["a write was lost"]]

    def report(run):
        (run.directory / "n1.log").touch()
        empty = {field.name: 0 if "float" in str(field.type) else {} for field in msgspec.structs.fields(Report)}
        found = findings.pop()
        return Report(**empty | {"seed": 1, "unique_writes": 0, "directory": None, "ok": not found, "findings": found})

    monkeypatch.setattr(Run, "run", report)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    assert [CliRunner().invoke(chaos, ["--seed", "1", *options]).exit_code for _ in range(2)] == [1, 0]
    (kept,) = tmp_path.iterdir()
    assert "a write was lost" in (kept / "report.txt").read_text()
    assert (kept / "n1.log").exists()


@pytest.mark.parametrize("crashes", [False, True])
def test_a_failed_split_keeps_its_directory(tmp_path, monkeypatch, crashes):
    def report(run):
        if crashes:
            raise OSError
        return SplitReport(step="cut", victim="all", findings=["a write was lost"])

    monkeypatch.setattr(SplitRun, "run", report)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    assert CliRunner().invoke(chaos, ["split", "--step", "cut", "--kill", VICTIMS[0]]).exit_code == 1
    (kept,) = tmp_path.iterdir()
    assert crashes or "a write was lost" in (kept / "report.txt").read_text()
