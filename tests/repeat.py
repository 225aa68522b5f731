"""`python -m tests.repeat`: runs the slow tests that changed since a commit many times, beside a CPU load, to find races."""

import ast
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import click
import pytest

ROOT = Path(__file__).resolve().parents[1]
_BUSY_LOOP = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"


def changed_tests(since: str, root: Path = ROOT) -> Iterator[str]:
    """Yield the new and changed test functions, or their whole module if anything else in it has changed."""

    def git(*words: str, check: bool = True) -> str:
        return subprocess.run(["git", *words], cwd=root, capture_output=True, check=check, encoding="utf-8").stdout

    names = git("diff", "--name-only", "--relative", "--diff-filter=d", "-z", "--end-of-options", since, "--", "tests")
    names += git("ls-files", "--others", "--exclude-standard", "-z", "tests")
    for name in sorted(name for name in names.split("\0") if Path(name).match("test_*.py")):
        before = {ast.dump(node) for node in ast.parse(git("show", f"{since}:./{name}", check=False)).body}
        changed = [
            getattr(node, "name", "")
            for node in ast.parse((root / name).read_bytes()).body
            if ast.dump(node) not in before and not isinstance(node, ast.Import | ast.ImportFrom)
        ]
        if all(one.startswith("test_") for one in changed):
            yield from (f"{name}::{one}" for one in changed)
        else:
            yield name


@click.command()
@click.option("--since", default="HEAD", help="Select the tests that differ from this commit.")
@click.option("--times", default=10, type=click.IntRange(1), help="How often to run them.")
@click.argument("pytest_args", nargs=-1)
def main(since: str, times: int, pytest_args: tuple[str, ...]) -> None:
    """Repeat the changed slow tests beside one busy process for each core, and stop at the first failure."""
    try:
        tests = list(changed_tests(since))
    except subprocess.CalledProcessError as error:
        raise click.ClickException(f"cannot compare with {since}: {error.stderr.strip()}") from error
    command = [sys.executable, "-m", "pytest", "-q", "-x", "-m", "long and not exhaustive", *tests, *pytest_args]
    with ExitStack() as stack:
        for _ in range(os.cpu_count() or 1):
            load = stack.enter_context(subprocess.Popen([sys.executable, "-c", _BUSY_LOOP, str(os.getpid())]))
            stack.callback(load.kill)
        for run in range(1, times + 1):
            code = subprocess.call(command, cwd=ROOT) if tests else pytest.ExitCode.NO_TESTS_COLLECTED
            if code == pytest.ExitCode.NO_TESTS_COLLECTED:
                click.echo(f"no slow test has changed since {since}")
                return
            if code:
                raise click.ClickException(f"run {run} of {times} failed")
    click.echo(f"all {times} runs passed")


if __name__ == "__main__":
    main()
