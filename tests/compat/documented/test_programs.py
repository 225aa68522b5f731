"""A program that follows the manual of the last release works, after the upgrade steps that are listed for it."""

import re
import subprocess
import sys

import pytest

from tests.compat.documented import tree
from tests.compat.documented.catalogue import PROGRAMS, RUNBOOKS
from tests.compat.release import HistoryMissing

try:
    FILES = tree.upgraded_files()
except HistoryMissing as error:
    pytest.skip(str(error), allow_module_level=True)

RUN = {name for paths in PROGRAMS.values() for path in paths for name in tree.files_below(path)}


def case(runner):
    """Only `make test-all` repeats a program that today's tests run in the same form."""
    is_repeated = all(tree.is_same_today(name) for path in PROGRAMS[runner] for name in tree.files_below(path))
    marks = [pytest.mark.exhaustive, pytest.mark.unsampled] if is_repeated else []
    return pytest.param(runner, marks=marks, id=f"{'+'.join(PROGRAMS[runner])}:{runner.removeprefix('tests/')}")


@pytest.fixture(scope="session")
def checkout(tmp_path_factory):
    directory = tmp_path_factory.mktemp("documented")
    tree.build(directory)
    return directory


@pytest.mark.long
@pytest.mark.parametrize("runner", [*map(case, PROGRAMS)])
def test_the_program_runs(checkout, runner, tmp_path):
    command = [sys.executable, "-m", "pytest", "-q", "-rs", "--basetemp", tmp_path / "run", runner]
    done = subprocess.run(command, cwd=checkout, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    if skipped := re.search(r"(?m)^SKIPPED \S+ \S+ (.*)", done.stdout):
        pytest.skip(skipped[1])


def test_every_example_and_every_page_with_a_program_is_run():
    pages = {name for name, text in FILES.items() if name.endswith(".md") and re.search(r"```(python|console)", text)}
    users_pages = {name for name in pages if not name.startswith("docs/internals/")}
    assert users_pages | set(tree.files_below("examples")) <= RUN


def test_every_upgrade_step_is_tried():
    assert {step["file"] for step in tree.EDITS.get("step", ())} <= RUN | set(RUNBOOKS)
