"""The Python examples of the guide on the client run against a cluster."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import DEADLINE_SECONDS, Cluster

ROOT = Path(__file__).resolve().parents[2]
NODES = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"


@pytest.mark.harmless
@pytest.mark.parametrize("page", ["docs/guides/python-client.md"])
def test_the_examples_of_the_guide_run(cluster: Cluster, tmp_path: Path, page: str) -> None:
    """The blocks run in order and their assertions hold. Only the addresses are changed."""
    text = (ROOT / page).read_text(encoding="utf-8")
    blocks = re.findall(r"^```python\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert NODES in "".join(blocks)
    port = cluster.address(cluster.names[0]).rpartition(":")[2]
    blocks = [re.sub(r"7001(?!,127)", port, block) for block in blocks]
    with cluster.connect(cluster.names[0]) as connection:
        connection.call("FLUSHALL")
    program = tmp_path / "guide.py"
    program.write_text(
        "\n".join(blocks).replace(NODES, ",".join(map(cluster.address, cluster.names))), encoding="utf-8"
    )
    ended = subprocess.run(
        [sys.executable, str(program)], capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
    )
    assert ended.returncode == 0, ended.stderr
