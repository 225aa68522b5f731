"""`.ci/find-python`, which chooses the Python that `make` installs the project for."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]


def _program(path: Path, script: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return path


def _python(path: Path, minor: int) -> Path:
    """Write a program that runs `-c CODE` as if it were Python 3.MINOR."""
    code = f"import sys; sys.version_info = (3, {minor}, 0); $2"
    return _program(path, f'[ "$1" = -V ] && echo Python 3.{minor}.0 || exec "{sys.executable}" -S -c "{code}"')


def _find_python(*directories: Path) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.pathsep.join(map(str, directories))}
    return subprocess.run([ROOT / ".ci/find-python"], env=environment, capture_output=True, text=True, timeout=30)


@pytest.mark.parametrize(("minor", "chosen"), [(13, "python3.14"), (14, "python3"), (15, "python3.14")])
def test_make_prefers_python3_if_it_can_run_a_node(tmp_path: Path, minor: int, chosen: str) -> None:
    _python(tmp_path / "python3", minor)
    _program(tmp_path / "shims/python3.14", "exit 127")  # as pyenv's shim of a version that is not selected
    _python(tmp_path / "python3.14", 14)
    assert _find_python(tmp_path / "shims", tmp_path).stdout == f"{tmp_path / chosen}\n"


def test_make_finds_a_python3_later_on_the_path(tmp_path: Path) -> None:
    new, old = _python(tmp_path / "new/python3", 15), _python(tmp_path / "my programs/python3", 14)
    assert _find_python(new.parent, old.parent).stdout == f"{old}\n"


def test_make_asks_uv_and_otherwise_says_how_to_install_a_python(tmp_path: Path) -> None:
    _python(tmp_path / "python3", 15)
    _program(tmp_path / "uv", "echo /downloaded/python")
    assert _find_python(tmp_path).stdout == "/downloaded/python\n"
    _program(tmp_path / "uv", "exit 2")
    failed = _find_python(tmp_path)
    assert (failed.returncode, failed.stdout) == (1, "")
    assert "uv python install 3.14" in failed.stderr
