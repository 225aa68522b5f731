"""The plugin that gives each worker of `make test` its own folders."""

import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests import by_folder

MODULE = """
import os, pytest
with open("collected", "a") as file:
    file.write(__name__ + "\\n")
@pytest.mark.parametrize("number", range(50))
def test_it(number):
    {body}
"""


def run(root, *arguments, body="pass"):
    """Run 150 tests in two workers, with `body` in those of one folder. Return the exit code and the closing total."""
    for name, code in ("kv/test_a.py", body), ("new/deep/test_b.py", "pass"), ("test_c.py", "pass"):
        path = root / "tests" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(MODULE.format(body=code))
    (root / "pytest.ini").write_text("[pytest]\ntestpaths = tests\n")
    (root / "by_folder.py").write_text(Path(by_folder.__file__).read_text())
    command = [sys.executable, "-m", "pytest", "-p", "xdist", "-p", "by_folder", "--dist=worksteal", "-n2", "--tb=no"]
    environment = {"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run([*command, *arguments], cwd=root, env=environment, capture_output=True, text=True)
    return done.returncode, done.stdout.splitlines()[-1].strip("= ").rpartition(" in ")[0]


@pytest.mark.parametrize("count", [1, 4, 100])
def test_each_folder_has_exactly_one_worker(count):
    names = [*by_folder.WEIGHTS, "new"]
    assert sorted(name for folders in by_folder.divide(names, count) for name in folders) == sorted(names)


@pytest.mark.long
def test_each_module_is_collected_once_and_all_tests_run(tmp_path):
    assert run(tmp_path) == (0, "150 passed")
    assert sorted((tmp_path / "collected").read_text().split()) == ["test_a", "test_b", "test_c"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("argument", "result"),
    [
        ("-ktest_a.py", (0, "50 passed")),
        ("-knothing", (pytest.ExitCode.NO_TESTS_COLLECTED, "no tests ran")),
        ("tests/new", (0, "50 passed")),
        ("-n0", (0, "150 passed")),
    ],
)
def test_arguments_select_tests_as_usual(tmp_path, argument, result):
    assert run(tmp_path, argument) == result


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "total"),
    [
        ("assert number", "1 failed, 149 passed"),
        ("if number in (3, 30, 49): os._exit(1)", "3 failed, 147 passed"),
        ("a syntax error", "100 passed, 1 error"),
    ],
)
def test_a_failure_fails_the_run_and_the_other_tests_still_run(tmp_path, body, total):
    assert run(tmp_path, body=body) == (pytest.ExitCode.TESTS_FAILED, total)


def test_tests_that_are_sent_to_a_crashed_worker_go_to_its_replacement():
    config = Mock(rootpath=Path(__file__).parent.parent, **{"getini.return_value": []})
    scheduler = by_folder.FolderScheduler(config, 1)
    crashed = Mock(workerinput={}, shutting_down=False, **{"send_runtest_some.side_effect": OSError("cannot send")})
    replacement = Mock(workerinput={}, shutting_down=False)
    for node in crashed, replacement:
        scheduler.pytest_configure_node(node)
        scheduler.add_node_collection(node, ["a", "b", "c"])
        scheduler._send_tests(node)
        scheduler.pytest_testnodedown(node, "crashed")
        scheduler.remove_node(node)
    replacement.send_runtest_some.assert_called_once_with([1, 2])


@pytest.mark.long
def test_a_folder_that_crashes_during_collection_fails_the_run(tmp_path):
    code, _ = run(tmp_path, "--max-worker-restart=1", body="pass\nos._exit(0)")
    assert code == pytest.ExitCode.INTERRUPTED


@pytest.mark.long
def test_last_failed_runs_nothing_in_the_other_folders(tmp_path):
    run(tmp_path, body="assert number")
    assert run(tmp_path, "--last-failed") == (0, "1 passed")
