"""The virtual environment that `make` maintains."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.skipif(sys.platform == "win32" or shutil.which("make") is None, reason="needs make and a shell")
def test_make_rejects_an_environment_of_another_python(tmp_path: Path) -> None:
    """An explicit PYTHON must match the environment. Without one, the existing environment is used."""
    for name, version in (("venv/bin/python", "3.11.1"), ("same", "3.11.1"), ("other", "3.14.0")):
        python = tmp_path / name
        python.parent.mkdir(parents=True, exist_ok=True)
        python.write_text(f"#!/bin/sh\necho Python {version}\n")
        python.chmod(0o755)
    ready = tmp_path / "venv" / "dependencies.stamp"
    ready.touch()

    def make(*arguments: str) -> tuple[int, str]:
        # Exclude the variables of an outer make.
        environment = {"PATH": os.environ["PATH"]}
        command = ["make", "-C", str(ROOT), f"VENV={tmp_path / 'venv'}", *arguments, str(ready)]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=30, check=False)
        return done.returncode, done.stderr

    assert make() == (0, "")
    assert make(f"PYTHON={tmp_path / 'same'}") == (0, "")
    code, stderr = make(f"PYTHON={tmp_path / 'other'}")
    assert code == 2
    assert "has Python 3.11.1, which is not PYTHON=" in stderr
