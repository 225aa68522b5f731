"""`python -m tests.compat.released RELEASES [PYTEST ARGUMENT …]`, where RELEASES is `all`, `latest` or a version.

`--skip-unchanged` leaves out the tests that today's suite has too, unless they run examples or guides.
`--distinct` also leaves out those that the next release has, so that all releases together run each test once.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from itertools import pairwise
from pathlib import Path

import pytest

from tests.compat.release import COMMITS, ROOT, HistoryMissing, archive_of, unpack
from tests.compat.released.unchanged import unchanged_tests

HERE = Path(__file__).resolve().parent
OWN_OPTIONS = {"--skip-unchanged", "--distinct"}
PUBLIC = (
    "backup", "cli/commands", "cli/shell", "client", "conformance", "coordination", "e2e", "fs", "history", "objects",
    "tasks", "testing", "tls",
)  # fmt: skip
"""The folders whose tests use raftkv as programs and operators do. They also run the examples and the guides."""


def prepare(name, tree):
    """Unpack a release, and move its source out of the import path, so that its tests import the installed raftkv."""
    unpack(archive_of(name), tree)
    (tree / "source").mkdir()
    for package in ("raftkv", "cli", "benchmarks"):
        (tree / package).rename(tree / "source" / package)
    shutil.copy(HERE / "plugin.py", tree / "conftest.py")
    shutil.copy(HERE / "moved.py", tree)
    shutil.copy(HERE / "expected_failures.toml", tree)


def repeated_tests(tree, other=ROOT):
    """The names of the tests of an unpacked release that would only repeat those of the tree `other`."""
    for folder in PUBLIC:
        for file in tree.glob(f"tests/{folder}/**/test_*.py"):
            path = file.relative_to(tree)
            if (other / path).exists():
                for test in unchanged_tests(file.read_text("utf-8"), (other / path).read_text("utf-8")):
                    yield f"{path.as_posix()}::{test}"


def left_out(name, tree, arguments):
    """The names of the tests of an unpacked release that `arguments` leave out."""
    if OWN_OPTIONS.intersection(arguments):
        yield from repeated_tests(tree)
    following = dict(pairwise(COMMITS)).get(name)
    if following and "--distinct" in arguments:
        with tempfile.TemporaryDirectory(prefix="released-") as other:
            unpack(archive_of(following), other)
            yield from repeated_tests(tree, Path(other))


def passes(name, arguments):
    """Run the tests of a release: those that `arguments` name, or all of `PUBLIC`."""
    sys.stdout.write(f"The programs of release {name}\n")
    sys.stdout.flush()
    with tempfile.TemporaryDirectory(prefix="released-") as place:
        tree = Path(place)
        prepare(name, tree)
        folders = " ".join(f"tests/{folder}" for folder in PUBLIC if (tree / "tests" / folder).is_dir())
        command = [sys.executable, "-m", "pytest", "-o", f"testpaths={folders}", "-m", "not exhaustive", "-rfEX"]
        command += [argument for argument in arguments if argument not in OWN_OPTIONS]
        (tree / "repeated.txt").write_text("\n".join(left_out(name, tree, arguments)))
        code = subprocess.run(command, cwd=tree, check=False).returncode
        if code == pytest.ExitCode.TESTS_FAILED:  # a released test's own deadline or choice of a port cannot be fixed
            sys.stdout.write("Repeating the failed tests, one at a time\n")
            sys.stdout.flush()
            code = subprocess.run([*command, "--last-failed", "-n", "0"], cwd=tree, check=False).returncode
        return code == pytest.ExitCode.OK


if __name__ == "__main__":
    choices = {"all": [*COMMITS], "latest": [*COMMITS][-1:]} | {name: [name] for name in COMMITS}
    choice, *rest = sys.argv[1:] or [""]
    if choice not in choices:
        sys.exit(f"name the releases: {', '.join(choices)}")
    os.environ.pop("STRICT_SKIPS", None)  # expected_failures.toml skips tests for reasons that no release lists
    os.environ.pop("RAFTKV_VECTORS", None)  # raftkv would warn of an unknown setting
    try:
        failed = [name for name in choices[choice] if not passes(name, rest)]
    except HistoryMissing as error:
        sys.exit(str(error))
    sys.exit(f"programs of {', '.join(failed)} fail on this code" if failed else 0)
