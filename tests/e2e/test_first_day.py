"""The start page and the README work in order, on one machine and with the default ports."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
"""Gives a command its own ports and process ids, and ends all its processes with it."""


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("extent", ["short", pytest.param("whole", marks=pytest.mark.exhaustive)])
def test_a_reader_follows_the_start_page_and_the_readme(tmp_path, extent):
    """Every command runs on a terminal, except for the installation and `make`. The short run has no benchmark."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"], "/usr/sbin"])
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
    environment |= {"PATH": path, "TMPDIR": str(tmp_path)}
    probe = [*ISOLATED, "ip", "link", "set", "lo", "up"]
    if not shutil.which("unshare") or subprocess.run(probe, env=environment, check=False).returncode:
        pytest.skip("needs unshare, iproute2 and permission to create namespaces")
    pages = [ROOT / "docs/start.md", ROOT / "README.md"]
    for page in pages:
        text = re.sub(r"(?m)^(python3\.14 -m venv|pip|make) .*\n", "", page.read_text(encoding="utf-8"))
        if extent == "short":
            text = re.sub(r"(?m)^\S*raftkv bench .*\n", "", text)
        if not shutil.which("redis-cli"):
            text = re.sub(r"(?m)^\$ redis-cli .*# or: ", "$ ", text)
        (tmp_path / page.name).write_text(text.replace("/tmp/raftkv", "cluster"), encoding="utf-8")
    command = [*ISOLATED, sys.executable, "-P", ROOT / "tests/e2e/walkthrough.py", *(page.name for page in pages)]
    done = subprocess.run(command, cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL, check=False)
    assert done.returncode == 0
    assert bool(list(tmp_path.glob("raftkv-bench-*/report.md"))) == (extent == "whole")


def test_the_index_shows_the_examples_of_the_readme():
    """So the test above covers them too."""
    blocks = re.findall(r"(?ms)^```\w+\n.*?^```$", (ROOT / "docs/README.md").read_text(encoding="utf-8"))
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    assert blocks
    assert [block for block in blocks if block not in readme] == []
