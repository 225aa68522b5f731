"""The patterns of examples/redis_patterns.py run against a cluster, also while its leader is killed."""

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.waiting import run_program

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE = ROOT / "examples/redis_patterns.py"
PLACE = 'host="127.0.0.1", port=7001'


@pytest.mark.harmless
def test_the_examples_of_the_raftkv_commands_run(cluster: Cluster, tmp_path: Path) -> None:
    """The redis-py examples of docs/reference/raftkv-commands.md run in order, and their assertions hold."""
    page = (ROOT / "docs/reference/raftkv-commands.md").read_text(encoding="utf-8")
    code = "\n".join(re.findall(r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL))
    assert PLACE in code
    host, _, port = cluster.address(cluster.names[0]).rpartition(":")
    program = tmp_path / "commands.py"
    program.write_text(code.replace(PLACE, f'host="{host}", port={port}'), encoding="utf-8")
    runpy.run_path(str(program))


@pytest.mark.long
def test_the_patterns_run_at_every_node(cluster: Cluster) -> None:
    for node in cluster.names:
        run_program([sys.executable, EXAMPLE, f"redis://{cluster.address(node)}"])


@pytest.mark.long
def test_the_patterns_do_not_notice_that_the_leader_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    """The patterns run in a loop on a follower, without an error or a wrong answer."""
    rounds, stop, program = tmp_path / "rounds", tmp_path / "stop", tmp_path / "patterns.py"
    leader = cluster.wait_for_leader()
    url = f"redis://{cluster.address(cluster.followers()[0])}"
    program.write_text(
        f"import pathlib, runpy\nmain = runpy.run_path({str(EXAMPLE)!r})['main']\n"
        f"while not pathlib.Path({str(stop)!r}).exists():\n    main({url!r})\n"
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
