"""`raftkv chaos` when it is interrupted."""

import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv_cli.chaos.command import chaos
from raftkv_cli.chaos.run import Report, Run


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
