"""A few runs of the random operator. The release check has many more."""

import subprocess

import pytest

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
@pytest.mark.parametrize(("seed", "syncobj"), [(2, False), (3, False), (5, False), (2, True)])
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


def test_the_seeds_draw_every_step():
    scripts = [draw_script(seed, syncobj=seed % 4 == 0, mixed=True) for seed in range(20)]
    drawn = {step.split()[0] for script in scripts for step in script.split(";")}
    assert drawn == {name for name in vars(Operator) if not name.startswith("_")} - {"until"}
    assert scripts[1] == draw_script(1, mixed=True)
