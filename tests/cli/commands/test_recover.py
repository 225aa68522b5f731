"""When `raftkv recover` cannot force a new cluster, it gives advice and changes nothing."""

import json
import os
import random
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv.storage.damaged import mark_damaged
from raftkv.storage.disk import OsDisk
from raftkv_cli.chaos.corruption import corrupt
from raftkv_cli.main import main
from tests.cli.chaos.written_log import contents, written


def test_an_entry_that_is_nowhere_here_is_looked_for_elsewhere(tmp_path: Path) -> None:
    """The log is corrupt and the state does not make it good. What a node is advised at its start, to get everything
    from the others, would cost the last copy here."""
    written(tmp_path, 60).close()
    flip = corrupt(tmp_path, random.Random(1))
    assert flip is not None
    before = contents(tmp_path)
    result = CliRunner().invoke(main, ["recover", "--data-dir", str(tmp_path), "--show"])
    assert result.exit_code == 1
    assert f"{flip.file} at offset {flip.offset}: entry {flip.index} is corrupt" in result.output
    assert "Keep this directory" in result.output
    assert "move the directory away" not in result.output
    assert contents(tmp_path) == before


@pytest.mark.usefixtures("own_logging")
def test_state_diagnostics_stay_out_of_the_json_output(tmp_path: Path) -> None:
    """A program that reads the answer gets JSON and nothing else, also when the state was damaged; that goes to standard error."""
    written(tmp_path, 5).close()
    (tmp_path / "state").mkdir()
    mark_damaged(OsDisk(tmp_path), "a file is missing")
    result = CliRunner().invoke(main, ["recover", "--data-dir", str(tmp_path), "--json"])
    assert json.loads(result.stdout)["last"] == [5, 1]
    assert "state_damaged" in result.stderr


@pytest.mark.skipif(sys.platform == "win32", reason="files belong to nobody in particular")
def test_recover_refuses_to_write_as_another_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An operator is root more often than not, and the node is not: it could not open the files left behind."""
    written(tmp_path, 5).close()
    before = contents(tmp_path)
    user = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: user + 1)
    result = CliRunner().invoke(main, ["recover", "--data-dir", str(tmp_path), "--cluster-name", "raftkv"])
    assert result.exit_code == 1
    assert "sudo -u" in result.output
    assert contents(tmp_path) == before
    assert not (tmp_path / "state").exists()
