"""The helpers that start nodes as processes."""

import subprocess
import sys
from pathlib import Path

from tests.compat.nodes import DEADLINE_S, free_address


def test_concurrent_processes_get_different_addresses():
    ours = {free_address() for _ in range(100)}
    program = "from tests.compat.nodes import free_address; print(*(free_address() for _ in range(500)))"
    root = Path(__file__).parents[2]
    theirs = subprocess.check_output([sys.executable, "-c", program], cwd=root, text=True, timeout=DEADLINE_S).split()
    assert (len(ours), len(theirs)) == (100, 500)
    assert ours.isdisjoint(theirs)
