"""The patterns of docs/guides/redis-programs.md run against a cluster, also while its leader is killed."""

from __future__ import annotations

import re
import runpy
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.e2e.cluster import DEADLINE_SECONDS, Cluster

GUIDE = Path(__file__).resolve().parents[2] / "docs/guides/redis-programs.md"
PLACE = 'host="127.0.0.1", port=7001'


def patterns(cluster: Cluster, node: str) -> tuple[str, str]:
    """Return the guide's code that connects, adapted to `node`, and the rest of its code."""
    blocks = re.findall(r"^```python\n(.*?)^```$", GUIDE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    assert len(blocks) > 10
    host, _, port = cluster.address(node).rpartition(":")
    assert PLACE in blocks[0]
    return blocks[0].replace(PLACE, f'host="{host}", port={port}'), "\n".join(blocks[1:])


@pytest.mark.harmless
def test_the_examples_of_the_raftkv_commands_run(cluster: Cluster, tmp_path: Path) -> None:
    """The redis-py examples of docs/reference/raftkv-commands.md run in order, and their assertions hold."""
    page = (GUIDE.parents[1] / "reference/raftkv-commands.md").read_text(encoding="utf-8")
    code = "\n".join(re.findall(r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL))
    assert PLACE in code
    host, _, port = cluster.address(cluster.names[0]).rpartition(":")
    program = tmp_path / "commands.py"
    program.write_text(code.replace(PLACE, f'host="{host}", port={port}'), encoding="utf-8")
    runpy.run_path(str(program))


@pytest.mark.long
def test_the_patterns_run_at_every_node(cluster: Cluster, tmp_path: Path) -> None:
    """The blocks run in order and their assertions hold. Only the address is changed."""
    for node in cluster.names:
        program = tmp_path / "patterns.py"
        program.write_text("\n".join(patterns(cluster, node)), encoding="utf-8")
        ended = subprocess.run(
            [sys.executable, str(program)], capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
        )
        assert ended.returncode == 0, ended.stderr


@pytest.mark.long
def test_the_patterns_do_not_notice_that_the_leader_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    """The patterns run in a loop on a follower, without an error or a wrong answer."""
    rounds, stop, program = tmp_path / "rounds", tmp_path / "stop", tmp_path / "patterns.py"
    leader = cluster.wait_for_leader()
    connect, rest = patterns(cluster, cluster.followers()[0])
    program.write_text(
        f"import pathlib\n{connect}\nwhile not pathlib.Path({str(stop)!r}).exists():\n{textwrap.indent(rest, '    ')}\n"
        f"    with open({str(rounds)!r}, 'a') as file:\n        file.write('.')\n",
        encoding="utf-8",
    )

    def ran(count: int) -> bool:
        return running.poll() is not None or (rounds.exists() and len(rounds.read_text(encoding="ascii")) >= count)

    with subprocess.Popen([sys.executable, str(program)], stderr=subprocess.PIPE, text=True) as running:
        try:
            cluster.wait("the patterns to have run", lambda: ran(3))
            cluster.kill(leader)
            held = len(rounds.read_text(encoding="ascii"))
            cluster.wait("the patterns to run on", lambda: ran(held + 5))
            stop.touch()
            _, complaint = running.communicate(timeout=DEADLINE_SECONDS)
            assert running.returncode == 0, complaint
        finally:
            running.kill()
