"""The slow tests of the newest change come first, cheap ones are not starved, and no failure is lost."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.budget.__main__ import Run
from tests.budget.changes import recent_changes
from tests.budget.priorities import PROGRAMS, SUITES, Priorities, Program
from tests.budget.schedule import FIRST_SLICE_S, Schedule
from tests.repositories import commit_all

ROOT = Path(__file__).resolve().parents[2]
SLOW = "import pytest\npytestmark = pytest.mark.long\n"
TREE = {
    "raftkv/fs/deep/__init__.py": "",
    "raftkv/fs/untested/__init__.py": "",
    "cli/data/__init__.py": "",
    "tests/fs/test_files.py": SLOW,
    "tests/fs/more/test_other.py": SLOW,
    "tests/fs/test_quick.py": "",
    "tests/fs/deep/test_deep.py": SLOW,
    "tests/cli/data/test_data.py": SLOW,
    "tests/e2e/test_module.py": SLOW + "from raftkv.fs import files",
    "tests/e2e/test_package.py": SLOW + "from raftkv.fs import FileSystem",
    "tests/e2e/test_page.py": SLOW + "PAGE = 'docs/start.md'",
}


def write(root, texts):
    for name, text in texts.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize(
    ("changes", "groups"),
    [
        ([["raftkv/fs/files.py"]], ["files other", "module", "deep package"]),
        ([["raftkv/fs/untested/files.py"]], ["files other", "deep"]),
        ([[], ["cli/data/x.py"], ["raftkv/fs/deep/x.py", "tests/e2e/test_page.py"]], ["data", "page deep"]),
        ([["docs/start.md"], ["tests/fs/test_files.py"], ["tests/fs/test_files.py"]], ["page", "files"]),
    ],
)
def test_a_change_begins_with_its_package_and_precedes_older_changes(tmp_path, changes, groups):
    write(tmp_path, TREE)
    found = Priorities(tmp_path, rotation=0).groups(changes)
    names = [" ".join(Path(file).stem.removeprefix("test_") for file in group) for group in found]
    assert names[: len(groups)] == groups


def test_a_program_competes_only_if_its_code_has_changed(tmp_path):
    priorities = Priorities(tmp_path, rotation=0)
    assert priorities.groups([["raftkv/fs/files.py"]]) == []
    assert "chaos" in str(priorities.groups([["cli/chaos/run.py"]])[0][0])


def test_the_tables_name_existing_folders():
    folders = [*SUITES, *(folder for table in (SUITES, PROGRAMS) for listed in table.values() for folder in listed)]
    assert [folder for folder in folders if not (ROOT / folder).is_dir()] == []


def play(schedule, seconds):
    """Run one lane, in which the files' tests take `seconds`. Return the files in the order of their slices."""
    now, order = 0, []
    while taken := schedule.take(now):
        work, slice_s = taken
        left, end, done = seconds[work.target][len(work.done) :], now + slice_s, []
        while left and now < end:
            now += left.pop(0)
            done.append("test")
        schedule.give_back(work, done, len(left))
        order.append(work.target)
    return order


def test_a_cheap_file_does_not_wait_for_an_expensive_one_and_the_sample_gets_the_end():
    seconds = {"costly": [FIRST_SLICE_S] * 100, "cheap": [0.1] * 10, "older": [1], "sampled": [10]}
    schedule = Schedule([["costly", "cheap"], ["older"]], ["sampled", "older", "cheap", "costly"], budget_s=42)
    assert play(schedule, seconds) == ["costly", "cheap", "costly", "costly", "sampled"]
    assert list(schedule.unreached()) == [
        "not reached, of the first group: 0 of 2 files, and 87 tests of the other files",
        "not reached, in all: 1 of 4 files, and 87 tests of the other files",
    ]


def test_a_long_slice_leaves_the_sample_its_time():
    schedule = Schedule([["costly"]], ["sampled", "costly"], budget_s=100)
    assert "sampled" in play(schedule, {"costly": [1] * 1000, "sampled": [1]})


def test_a_program_starts_only_if_it_fits():
    program = Program("-m chaos", seconds=30)
    schedule = Schedule([[program]], [], budget_s=100)
    assert schedule.take(80) is None
    assert list(schedule.unreached())[-1] == "not reached: python -m chaos"
    assert schedule.take(60)[0].target == program


@pytest.mark.long
def test_uncommitted_edits_come_first_and_then_the_newest_commits(tmp_path):
    for name in ("first", "older", "newer"):
        write(tmp_path, {name: ""})
        commit_all(tmp_path)
    write(tmp_path, {"first": "edited", "untracked": ""})
    assert recent_changes(tmp_path, "HEAD~2") == [["first", "untracked"], ["newer"], ["older"]]


@pytest.mark.long
@pytest.mark.parametrize("code", [0, 3])
def test_a_program_fails_the_run_by_its_exit_code(tmp_path, code):
    program = Program(f"-c 'import tempfile; tempfile.mkdtemp(prefix=\"nodes\"); exit({code})'", seconds=1)
    run = Run(Schedule([[program]], [], budget_s=300), tmp_path, "HEAD", ())
    run.lane(1)
    assert run.failures == [str(program)] * bool(code)
    assert list(tmp_path.glob("*/nodes*"))


MODULE = """
import os, pytest
pytestmark = pytest.mark.long
@pytest.fixture(scope="module")
def shared():
    yield
    {teardown}
@pytest.mark.parametrize("number", range(3))
def test_it(number, shared, from_conftest, tmp_path):
    (tmp_path / "history").touch()
    {body}
@pytest.mark.exhaustive
def test_left_out(): assert False
"""


def run(root, body="pass", teardown="pass"):
    """Run two files with slices of one test each. Return the exit code and the output."""
    texts = {
        "pytest.ini": "[pytest]\naddopts = --import-mode=importlib\nmarkers =\n long\n exhaustive\n",
        "tests/conftest.py": "",
        "tests/a/conftest.py": "import pytest\n@pytest.fixture\ndef from_conftest(): pass",
        "tests/a/test_one.py": MODULE.format(body=body, teardown=teardown),
        "tests/a/test_two.py": MODULE.format(body="pass", teardown="pass"),
    }
    write(root, texts)
    commit_all(root)
    code = "from tests.budget import __main__, schedule; schedule.FIRST_SLICE_S = 0; __main__.main()"
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-c", code, "--seconds=300", "--lanes=2"]
    done = subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


@pytest.mark.long
def test_each_test_runs_once_across_slices_and_lanes(tmp_path):
    code, output = run(tmp_path, body="open(f'ran-{number}', 'x').close()")
    assert code == 0, output
    assert "6 slow tests ran" in output
    assert "in all: 0 of 2 files, and 0 tests" in output
    assert len(list(tmp_path.glob("ran-*"))) == 3


@pytest.mark.long
@pytest.mark.parametrize(
    "fault", [{"body": "assert number"}, {"body": "os._exit(0)"}, {"body": "a syntax error"}, {"teardown": "1 / 0"}]
)
def test_any_failure_fails_the_run_and_keeps_its_files(tmp_path, fault):
    code, output = run(tmp_path, **fault)
    assert code == 1
    assert "FAILED: tests/a/test_one.py" in output
    assert "tests/a/test_two.py: 1 ran, 0 left" in output
    assert len(list(tmp_path.glob("build/failures/*/pytest-*.log"))) == 2
