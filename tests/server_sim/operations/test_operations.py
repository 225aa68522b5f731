"""A sample of the trials. The release check and `make torture` run all of them."""

import subprocess
import sys

import pytest

from tests.compat.release import ROOT
from tests.server_sim.operations import registry


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("name", sorted(registry.operations()))
def test_an_interrupted_command_leaves_the_cluster_safe(name):
    options = "--script", f"operation {name}", "--sample", "2", "--jobs", "1"
    command = [sys.executable, "-m", "tests.server_sim", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
