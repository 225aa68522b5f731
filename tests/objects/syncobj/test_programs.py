"""PySyncObj-style programs as processes, on raftkv and, with only the import changed, on PySyncObj."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.documents import transcript
from tests.objects.syncobj.conftest import addresses

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples"
BATTERIES = "ReplCounter, ReplDict, ReplQueue, "


@contextmanager
def three_of(*command: str) -> Iterator[list[subprocess.Popen[str]]]:
    """Three processes of a program that takes its address, and those of the others."""
    places = addresses(3)
    processes = []
    try:
        for place in places:
            others = [other for other in places if other != place]
            processes.append(
                subprocess.Popen(
                    [sys.executable, *command, place, *others],
                    cwd=ROOT,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
            )
        yield processes
    finally:
        for process in processes:
            process.kill()
            process.communicate()


def lines_of(process: subprocess.Popen[str], most: int) -> Iterator[str]:
    """What it writes, line by line, until it ends or has written `most` lines."""
    for _ in range(most):
        line = process.stdout.readline() if process.stdout is not None else ""
        if not line:
            return
        yield line.rstrip()


@pytest.mark.long
def test_a_call_happens_once_though_the_leader_is_killed() -> None:
    """The programs that are left see neither an error nor a call that was lost or made twice."""
    calls = 100
    killed: list[bool] = []

    def read(process: subprocess.Popen[str]) -> list[int]:
        results = []
        for line in lines_of(process, calls):
            result, leads = line.split()
            results.append(int(result))
            if leads == "True" and len(results) > calls // 4 and not killed:
                killed.append(True)
                process.kill()
        return results

    with three_of("-m", "tests.objects.syncobj.adders", str(calls)) as processes, ThreadPoolExecutor(3) as pool:
        found = [*pool.map(read, processes)]
    assert killed
    assert sorted(map(len, found))[1:] == [calls] * 2
    results = [result for each in found for result in each]
    assert len(set(results)) == len(results)
    assert max(results) - len(results) in (0, 1), "the last call of the one that died may have happened"


@pytest.mark.long
def test_the_example_of_the_guide_runs(tmp_path: Path) -> None:
    """The example of docs/guides/pysyncobj.md prints what the page shows. Only the port is changed."""
    guide = (ROOT / "docs/guides/pysyncobj.md").read_text(encoding="utf-8")
    (tmp_path / "page.md").write_text(guide.replace("127.0.0.1:4321", addresses(1)[0]), encoding="utf-8")
    variables = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    command = [sys.executable, transcript.__file__, "page.md"]
    ended = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=60, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert (tmp_path / "visits.journal.raftkv").is_dir()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "line"),
    [("votes.py", "[('alice', 6), ('bob', 3)]"), ("jobs.py", "3 ['job of it', 'job of it', 'job of it']")],
)
@pytest.mark.exhaustive
def test_a_program_needs_another_import_and_no_more(name: str, line: str, tmp_path: Path) -> None:
    """Both engines come to the same, in all processes."""
    text = (EXAMPLES / name).read_text(encoding="utf-8")
    theirs = tmp_path / name
    batteries = f"from pysyncobj.batteries import {BATTERIES.strip(', ')}\n" if BATTERIES in text else ""
    theirs.write_text(
        text.replace(BATTERIES, "").replace("from raftkv.objects.syncobj import", f"{batteries}from pysyncobj import")
    )
    for program in (EXAMPLES / name, theirs):
        with three_of(str(program)) as processes:
            assert [re.sub(r"127[0-9.:]+", "it", found) for process in processes for found in lines_of(process, 1)] == [
                line
            ] * 3


FORGETFUL = """
import multiprocessing, sys, time
from raftkv.objects.syncobj import ReplCounter, SyncObj
counters = [ReplCounter() for _ in sys.argv[1:]]
together = [SyncObj(place, [], consumers=[counter]) for place, counter in zip(sys.argv[1:], counters)]
for counter in counters:
    counter.inc(sync=True)
def end():
    before = time.monotonic()
    for one in together:
        one.destroy_synchronous()
    sys.exit(time.monotonic() - before > 4)
child = multiprocessing.get_context("fork").Process(target=end)
child.start()
child.join()
print(counter.inc(sync=True), child.exitcode)
"""


@pytest.mark.long
def test_a_program_may_end_without_destroy() -> None:
    """Neither it nor a process that was forked from it reports a failure, or stays. That one has nothing to destroy, and may do so."""
    command = [sys.executable, "-c", FORGETFUL, *addresses(3)]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=True)
    assert (ended.stdout, ended.stderr) == ("2 0\n", "")
