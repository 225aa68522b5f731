"""The source of a release, taken from git, and the way to run a program on it."""

import io
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

COMMITS = {
    "0.1.0": "98a01c4",
    "0.2.0": "29af253",
    "0.3.0": "de62c50",
    "0.4.0": "ec5a71ed",
    "0.5.0": "1e2395ed",
    "0.6.0": "4ec1d81a",
    "0.7.0": "824f4f3b",
    "0.7.1": "1e0f6ae3",
    "0.8.0": "09c1ba23",
    "0.9.0": "d3f578b5",
    "0.10.0": "f02efab4",
    "0.11.0": "0ae968dc",
    "0.12.0": "cd7d2b69",
    "1.0.0": "3cd3889f",
    "2.0.0": "d2c25beb",
    "3.0.0": "1e08743a",
}
MACHINE_VERSIONS = {
    "0.1.0": 1,
    "0.2.0": 2,
    "0.3.0": 3,
    "0.4.0": 4,
    "0.5.0": 5,
    "0.6.0": 6,
    "0.7.0": 7,
    "0.7.1": 7,
    "0.8.0": 7,
    "0.9.0": 8,
    "0.10.0": 8,
    "0.11.0": 8,
    "0.12.0": 8,
    "1.0.0": 8,
    "2.0.0": 9,
    "3.0.0": 10,
}
HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent


class HistoryMissing(Exception):
    """The checkout does not contain the release: it is a shallow clone or a source archive."""


class Release:
    """A release, unpacked in `tree` with a copy of this package, so that `tests.compat.old` imports the release's modules."""

    def __init__(self, tree, name="0.1.0"):
        self.name, self.machine_version = name, MACHINE_VERSIONS[name]
        self.tree = Path(tree)
        unpack(archive_of(name), self.tree)
        (self.tree / "cli").rename(self.tree / "raftkv_cli")
        (self.tree / "benchmarks").rename(self.tree / "raftkv_bench")
        shutil.rmtree(self.tree / "tests" / "compat", ignore_errors=True)
        shutil.copytree(HERE, self.tree / "tests" / "compat", ignore=shutil.ignore_patterns("data", "__pycache__"))

    def options(self):
        """The arguments of `subprocess.Popen` that make Python import the release instead of the installed raftkv."""
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
        return {"cwd": self.tree, "env": environment | {"PYTHONPATH": str(self.tree)}}

    def run(self, module, *arguments, timeout_s=600):
        """Run a module of `tests.compat.old` to its end."""
        command = [sys.executable, "-m", f"tests.compat.old.{module}", *map(str, arguments)]
        subprocess.run(command, check=True, timeout=timeout_s, **self.options())


def archive_of(name, *paths):
    """The files of a release, or those that `paths` select, as a tar archive."""
    commit = COMMITS[name]
    try:
        subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=True, timeout=60)
    except (OSError, subprocess.CalledProcessError) as error:
        raise HistoryMissing(
            f"commit {commit} is not in this checkout; run `git fetch --unshallow` in a clone"
        ) from error
    # A path that the release lacks is a mistake, and must not skip a test.
    return subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT, timeout=60)


def unpack(archive, directory):
    """Extract a tar archive, given as bytes."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        tar.extractall(directory, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
