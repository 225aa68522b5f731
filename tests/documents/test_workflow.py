"""The GitHub Actions workflow is valid, and runs what the README tells a new user to run."""

import configparser
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
WORKFLOW = ROOT / ".github/workflows/test.yml"
README = (ROOT / "README.md").read_text(encoding="utf-8")


@pytest.fixture
def job():
    return yaml.safe_load(WORKFLOW.read_text(encoding="utf-8"))["jobs"]["quick-start"]


def test_the_workflow_runs_the_commands_of_the_readme(job):
    """The steps are the README's `make` commands, in the same order."""
    commands = [line.partition("#")[0].strip() for line in re.findall(r"^make .*", README, re.MULTILINE)]
    assert commands
    assert [step["run"] for step in job["steps"] if step.get("run", "").startswith("make ")] == commands


def test_the_workflow_uses_the_python_that_the_readme_names(job):
    assert {"python-version-file": ".python-version"} in [step.get("with") for step in job["steps"]]
    assert re.search(r"Python\s+(3\.\d+)", README)[1] == (ROOT / ".python-version").read_text().strip()


def test_the_workflow_runs_every_job_of_ci():
    script = (ROOT / ".ci/run").read_text(encoding="utf-8")
    jobs = yaml.safe_load(WORKFLOW.read_bytes())["jobs"]["ci"]["strategy"]["matrix"]["job"]
    assert jobs == re.findall(r"^job_(\w+)\(\)", script, re.MULTILINE)
    assert f"all_jobs=({' '.join(jobs)})" in script


def test_only_an_unsupported_platform_may_fail():
    text = "".join(path.read_text(encoding="utf-8") for path in WORKFLOW.parent.glob("*.yml"))
    assert re.findall(r"continue-on-error: ([^#\n]*[^#\s])", text) == ["${{ matrix.os == 'macos-latest' }}"]


@pytest.mark.skipif(shutil.which("actionlint") is None, reason="actionlint is not installed")
def test_actionlint_accepts_the_workflows():
    """actionlint finds no error in any workflow."""
    done = subprocess.run(
        ["actionlint", *WORKFLOW.parent.glob("*.yml")], cwd=ROOT, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_ci_pins_every_package_of_setup_cfg():
    """A package without a pin could fail any change by a new release."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg", encoding="utf-8")
    extras = setup["options.extras_require"]
    wanted = "\n".join([setup["options"]["install_requires"], extras["dev"], extras["site"]])
    pins = (ROOT / ".ci/constraints.txt").read_text(encoding="utf-8")

    def names(text):
        listed = [Requirement(line) for line in text.splitlines() if line]
        return {canonicalize_name(each.name) for each in listed if each.marker is None or each.marker.evaluate()}

    assert not names(wanted) - names(pins)
