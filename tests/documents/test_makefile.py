"""The virtual environment that `make` maintains."""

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


@pytest.mark.skipif(shutil.which("make") is None, reason="needs make")
@pytest.mark.parametrize("place", ["given", "venv/bin/python"])
def test_make_installs_nothing_for_a_python_that_cannot_run_a_node(tmp_path: Path, place: str) -> None:
    python = _python(tmp_path / place, 15)
    command = ["make", "-C", str(ROOT), f"VENV={tmp_path / 'venv'}", str(tmp_path / "venv/dependencies.stamp")]
    if place == "given":
        command.append(f"PYTHON={python}")
    done = subprocess.run(command, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, timeout=30)
    assert done.returncode == 2
    assert f"need Python 3.14, but {python} is Python 3.15.0" in done.stderr
    assert not (tmp_path / "venv/runtime.txt").exists()
