"""A few runs of the random operator with real processes. The release check has more."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.automation.network import ISOLATED
from tests.automation.scenarios import SCENARIOS
from tests.automation.scripts import draw_script
from tests.automation.shell import Installation
from tests.automation.steps import Operator, run_script


@pytest.fixture(scope="module")
def installation():
    with Installation() as installed:
        yield installed


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("seed", "syncobj"), [(2, False), (4, True)])
def test_a_random_run_keeps_the_rules(installation, tmp_path, seed, syncobj):
    report = run_script(draw_script(seed, syncobj=syncobj), tmp_path, installation)
    assert not report.violations, report.commands


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario_keeps_the_rules(installation, tmp_path, name):
    report = run_script(SCENARIOS[name], tmp_path, installation)
    assert not report.violations, report.commands
    subprocess.run(["sh", "-n"], input=report.commands, text=True, check=True)


@pytest.mark.long
def test_machines_in_network_namespaces_keep_the_rules():
    has_tools = shutil.which("unshare") and shutil.which("ip", path=f"{os.environ['PATH']}:/usr/sbin")
    if not has_tools or subprocess.run([*ISOLATED, "true"], check=False).returncode:
        pytest.skip("needs unshare, iproute2 and permission to create namespaces")
    script = "install n1; install n2; create n1; standby n2; start n2; until standby n2; wipe n2; render n2; start n2; repair"
    options = ["--namespaces", "--verbose", "--script", script]
    done = subprocess.run(
        [sys.executable, "-m", "tests.automation", *options], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "--peer=10.77." in done.stdout


def test_the_seeds_draw_every_step():
    scripts = [draw_script(seed, syncobj=seed % 4 == 0, mixed=True) for seed in range(60)]
    drawn = {step.split()[0] for script in scripts for step in script.split(";")}
    assert drawn == {name for name in vars(Operator) if not name.startswith("_")} - {"until"}
    assert scripts[1] == draw_script(1, mixed=True)
