"""The examples of docs/guides/shell.md run, in their order, against a cluster."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import DEADLINE_SECONDS, Cluster

GUIDE = Path(__file__).resolve().parents[2] / "docs/guides/shell.md"


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="the examples are for a POSIX shell")
def test_the_examples_of_the_guide_run(cluster: Cluster) -> None:
    """Every line behind a dollar sign is run as it stands, and prints what stands below it."""
    with cluster.connect(cluster.names[0]) as connection:
        connection.call("FLUSHALL")
    blocks = re.findall(r"^```console\n(.*?)^```$", GUIDE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    examples = re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(blocks), re.MULTILINE)
    assert len(examples) > 12
    environment = {
        **os.environ,
        "RAFTKV_SERVER": ",".join(map(cluster.address, cluster.names)),
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }
    for command, shown in examples:
        done = subprocess.run(
            ["sh", "-c", command], env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            timeout=DEADLINE_SECONDS, check=False,
        )  # fmt: skip
        assert (command, done.stdout.removesuffix("\n")) == (
            command,
            shown.removesuffix("\n"),
        )  # `get` adds one only at a terminal
