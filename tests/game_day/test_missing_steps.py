"""The game day finds what a missing step leaves behind."""

import subprocess
import sys

import pytest

from tests.compat.release import ROOT
from tests.drills.namespaces import ISOLATED

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]


@pytest.mark.parametrize(
    ("procedure", "steps", "finding"),
    [
        ("recover", ["takes the newest data"], "raftkv backup wait"),
        ("add_and_remove", ["List the current nodes"], "client.toml lists"),
        ("put_back", ["Put back the original settings"], "raftkv.toml differs"),
        ("take_keys", ["raftkv import"], "acknowledged writes"),
    ],
)
def test_a_procedure_fails_without_a_step(tmp_path, monkeypatch, procedure, steps, finding):
    if sys.platform != "linux" or subprocess.run([*ISOLATED, "true"], check=False).returncode:
        pytest.skip("needs permission to create namespaces")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    command = [sys.executable, "-m", "tests.game_day", procedure, *(f"--without={step}" for step in steps)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, finding in done.stdout) == (1, True), done.stdout + done.stderr
