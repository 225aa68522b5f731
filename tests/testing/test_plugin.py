"""The pytest plugin as another project uses it: in a separate process and directory."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_SECONDS = 150.0

UNUSED = """
import sys

def test_nothing_is_loaded():
    assert "raftkv.pytest_plugin" in sys.modules
    heavy = {"rocksdict", "structlog", "uvloop", "raftkv.testing.cluster", "raftkv.server", "raftkv.client"}
    assert not heavy & set(sys.modules)
"""

NOT_REWRITTEN = """
from importlib.machinery import SourceFileLoader
import raftkv.support.slots

def test_only_this_file_is_rewritten():
    assert [isinstance(each, SourceFileLoader) for each in (raftkv.support.slots.__loader__, __loader__)] == [True, False]
"""

WITH_A_DIRECTORY = """
import raftkv

def test_a_closed_node(tmp_path):
    with raftkv.Node(tmp_path, client=None) as node:
        node.client.set("greeting", "hello")
    assert sum(path.stat().st_size for path in tmp_path.rglob("*")) >> 20 == 64
"""

STUCK = """
import asyncio, threading, pytest, raftkv

def plain():
    threading.Event().wait()

async def coroutine():
    await asyncio.Event().wait()

def prepare(cluster, function):
    tasks = raftkv.Tasks(cluster.client)
    tasks.task(function, retries=3).enqueue()
    return tasks

@pytest.mark.timeout(2)
@pytest.mark.parametrize("function", [plain, coroutine])
def test_a(raftkv_single_node, function):
    raftkv_single_node.run_tasks(prepare(raftkv_single_node, function), check=False)

@pytest.mark.timeout(2)
@pytest.mark.asyncio
@pytest.mark.parametrize("function", [plain, coroutine])
async def test_b(raftkv_single_node, function):
    await raftkv_single_node.run_tasks_async(prepare(raftkv_single_node, function), check=False)

def test_next(raftkv_single_node):
    assert len(raftkv_single_node.run_tasks(prepare(raftkv_single_node, lambda: None))) == 1
"""

STUCK_IN_A_THREAD = """
import asyncio, threading, pytest, raftkv

@pytest.fixture
def tasks(raftkv_single_node):
    tasks = raftkv.Tasks(raftkv_single_node.client)

    @tasks.task
    async def stuck():
        await asyncio.to_thread(threading.Event().wait)

    stuck.enqueue()
    return tasks

def test_a(raftkv_single_node, tasks):
    with pytest.raises(raftkv.InvalidRequest, match="stuck"):
        raftkv_single_node.run_tasks(tasks, max_seconds=0.2)

@pytest.mark.asyncio
async def test_b(raftkv_single_node, tasks):
    assert await asyncio.to_thread(int) == 0
    with pytest.raises(raftkv.InvalidRequest, match="stuck"):
        await raftkv_single_node.run_tasks_async(tasks, max_seconds=0.2)
    assert await asyncio.to_thread(int) == 0
"""

DEBUGGED = """
import raftkv

def test_it(raftkv_single_node):
    tasks = raftkv.Tasks(raftkv_single_node.client)

    @tasks.task(timeout=0.5)
    def debugged():
        breakpoint()
        return 1

    debugged.enqueue()
    assert [each.outcome for each in raftkv_single_node.run_tasks(tasks)] == ["done"]
"""


def run_tests(text: str, directory: Path, *options: str, typed: str = "") -> str:
    """What pytest says of a file that holds `text`."""
    (directory / "test_program.py").write_text(text, encoding="utf-8")
    without = [
        word for name in ("cacheprovider", "timeout", "xdist", "hypothesispytest") for word in ("-p", f"no:{name}")
    ]
    command = [sys.executable, "-m", "pytest", "-q", *without, *options]
    ended = subprocess.run(
        command, cwd=directory, input=typed, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
    )
    return ended.stdout + ended.stderr


@pytest.mark.long
def test_a_project_that_does_not_use_it_loads_nothing(tmp_path: Path) -> None:
    """pytest reads the plugin wherever raftkv is installed: no client, no server and no database comes with it."""
    assert "1 passed" in run_tests(UNUSED, tmp_path)


@pytest.mark.long
def test_pytest_neither_recompiles_the_server_nor_warns_of_an_earlier_import(tmp_path: Path) -> None:
    (tmp_path / "test_program.py").write_text(NOT_REWRITTEN, encoding="utf-8")
    runner = "import raftkv, pytest; pytest.main(['-q', '-W', 'error::pytest.PytestAssertRewriteWarning'])"
    ended = subprocess.run(
        [sys.executable, "-c", runner],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=DEADLINE_SECONDS,
        check=False,
    )
    assert "1 passed" in ended.stdout, ended.stdout + ended.stderr


@pytest.mark.long
def test_a_closed_node_keeps_64_mib_unless_pytest_is_configured_as_the_manual_says(tmp_path: Path) -> None:
    guide = (ROOT / "docs/guides/testing.md").read_text(encoding="utf-8")
    [setting] = re.findall(r"`(tmp_path_retention_policy = .*?)`", guide)
    options = f'[tool.pytest.ini_options]\n{setting}\naddopts = "--basetemp=base"\n'
    (tmp_path / "pyproject.toml").write_text(options, encoding="utf-8")
    assert "1 passed" in run_tests(WITH_A_DIRECTORY, tmp_path)
    assert [path for path in (tmp_path / "base").rglob("*") if path.is_file()] == []


@pytest.mark.long
def test_pytest_timeout_ends_a_stuck_task_and_the_next_test_runs(tmp_path: Path) -> None:
    output = run_tests(STUCK, tmp_path, "-p", "timeout", "-o", "timeout_func_only=true")
    assert "4 failed, 1 passed" in output, output
    assert len(re.findall(r"(?m)^FAILED .*Timeout", output)) == 4, output


@pytest.mark.long
def test_pytest_exits_although_a_task_is_stuck_in_to_thread(tmp_path: Path) -> None:
    output = run_tests(STUCK_IN_A_THREAD, tmp_path)
    assert "2 passed" in output, output


@pytest.mark.long
def test_no_time_limit_interrupts_the_debugger(tmp_path: Path) -> None:
    output = run_tests(DEBUGGED, tmp_path, typed="import time; time.sleep(1)\ncontinue\n")
    assert "1 passed" in output, output
