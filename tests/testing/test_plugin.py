"""The pytest plugin as another project uses it: in a separate process and directory."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_SECONDS = 150.0

UNUSED = """
import sys

def test_nothing_is_loaded():
    assert "raftkv.pytest_plugin" in sys.modules
    heavy = {"rocksdict", "structlog", "uvloop", "raftkv.testing.cluster", "raftkv.server", "raftkv.client"}
    assert not heavy & set(sys.modules)
"""

WITH_A_DIRECTORY = """
import raftkv

def test_a_closed_node(tmp_path):
    with raftkv.Node(tmp_path, client=None) as node:
        node.client.set("greeting", "hello")
    assert sum(path.stat().st_size for path in tmp_path.rglob("*")) >> 20 == 64
"""


def run_tests(text: str, directory: Path) -> str:
    """What pytest says of a file that holds `text`."""
    (directory / "test_program.py").write_text(text, encoding="utf-8")
    without = [
        word for name in ("cacheprovider", "timeout", "xdist", "hypothesispytest") for word in ("-p", f"no:{name}")
    ]
    command = [sys.executable, "-m", "pytest", "-q", *without]
    ended = subprocess.run(
        command, cwd=directory, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
    )
    return ended.stdout + ended.stderr


@pytest.mark.long
def test_a_project_that_does_not_use_it_loads_nothing(tmp_path: Path) -> None:
    """pytest reads the plugin wherever raftkv is installed: no client, no server and no database comes with it."""
    assert "1 passed" in run_tests(UNUSED, tmp_path)


@pytest.mark.long
def test_a_closed_node_keeps_64_mib_unless_pytest_is_configured_as_the_guide_says(tmp_path: Path) -> None:
    guide = (ROOT / "docs/guides/testing.md").read_text(encoding="utf-8")
    [setting] = re.findall(r"`(tmp_path_retention_policy = .*?)`", guide)
    options = f'[tool.pytest.ini_options]\n{setting}\naddopts = "--basetemp=base"\n'
    (tmp_path / "pyproject.toml").write_text(options, encoding="utf-8")
    assert "1 passed" in run_tests(WITH_A_DIRECTORY, tmp_path)
    assert [path for path in (tmp_path / "base").rglob("*") if path.is_file()] == []


@pytest.mark.long
def test_the_examples_of_the_guide_pass(tmp_path: Path) -> None:
    """Every Python block of docs/guides/testing.md is run as it stands."""
    guide = (ROOT / "docs/guides/testing.md").read_text(encoding="utf-8")
    blocks = re.findall(r"^```python\n(.*?)^```$", guide, re.MULTILINE | re.DOTALL)
    text = "\n".join(blocks)
    assert f"{text.count('def test_')} passed" in run_tests(text, tmp_path)
