"""The console examples of the manual run against a cluster."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import DEADLINE_SECONDS, Cluster

DOCS = Path(__file__).resolve().parents[2] / "docs"


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="the examples are for a POSIX shell")
@pytest.mark.parametrize("page", ["guides/data.md"])
def test_the_examples_of_the_guide_run(cluster: Cluster, page: str) -> None:
    """Each command after a dollar sign runs unchanged, in order, and prints the lines below it."""
    with cluster.connect(cluster.names[0]) as connection:
        connection.call("FLUSHALL")
    blocks = re.findall(r"^```console\n(.*?)^```$", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    examples = re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(blocks), re.MULTILINE)
    assert examples
    environment = {
        **os.environ,
        "RAFTKV_SERVER": ",".join(map(cluster.address, cluster.names)),
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }
    for command, shown in examples:
        done = subprocess.run(
            ["sh", "-c", command],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=DEADLINE_SECONDS,
            check=False,
        )
        # `get` ends its output with a newline only on a terminal.
        assert (command, done.stdout.removesuffix("\n")) == (command, shown.removesuffix("\n"))
