"""The digest of everything that decides a job's result. A result holds as long as that digest is the same."""

import hashlib
import os
import re
import shutil
import sys
from collections import defaultdict
from fnmatch import filter as matching
from importlib.metadata import distributions
from pathlib import Path, PurePosixPath

import click

from tests.release.uses import is_page, is_test

PROGRAMS = ("redis-server", "etcd", "node", "haproxy", "chromium", "helm", "promtool", "weed")
PROVIDED = {"sshd": "tests/backup/stores/real_stores.py", "podman": "tests/deploy/live/conftest.py"}
"""Programs that a maintainer installs, perhaps late. Each counts only for the jobs that use the file which starts it."""
VARIABLES = ("TEST_SCALE", "TEST_ROTATION", "PYTEST_ARGS", "PYTEST_ADDOPTS", "STRICT_SKIPS", "CONSTRAINTS")
_BYTECODE = re.compile(r"__pycache__/([^./]+)\.[^/]*$")


def libraries():
    """Return the versions of Python and of the installed packages, and the variables that select tests."""
    packages = sorted({f"{one.name}=={one.version}" for one in distributions()})
    return [sys.version, *packages, *(f"{name}={os.environ.get(name, '')}" for name in VARIABLES)]


def programs(names):
    """Return a line for each of these programs that is installed, which changes when the program is replaced."""
    found = map(shutil.which, names)
    statuses = {path: Path(path).stat() for path in found if path and Path(path).exists()}
    return [f"{path} {status.st_size} {status.st_mtime}" for path, status in statuses.items()]


class Inputs:
    """Computes digests for one commit. `objects` has git's id of each file by its path."""

    def __init__(self, root, objects):
        self._root, self._objects = root.resolve(), objects
        self._libraries = libraries()
        self._programs = programs([*PROGRAMS, *os.environ.get("NEWER_REDIS_SERVERS", "").split(":")])
        self._matches, self._siblings = {}, defaultdict(list)
        for name in objects:
            if not (is_test(name) or is_page(name)):
                self._siblings[name.rpartition("/")[0]].append(name)

    def digest(self, job, recorded, needed):
        """`recorded` are the files that an attempt has opened, and `needed` the attempts whose files it has read."""
        declared = {name for pattern in job.inputs or ["*"] for name in self._matching(pattern)}
        files = [(name, self._objects.get(name)) for name in sorted(declared.union(recorded))]
        # A new module changes a package that lists its modules, although nothing has opened it yet.
        folders = sorted({name.rpartition("/")[0] for name in recorded if name.endswith(".py")})
        names = [self._siblings[folder] for folder in folders]
        provided = programs(name for name, user in PROVIDED.items() if user in declared)
        machine = self._libraries + ([] if job.background else self._programs + provided)
        return hashlib.sha256(repr((job.command, job.outside, machine, files, names, needed)).encode()).hexdigest()

    def recorded_in(self, record):
        """Return the commit's files among the paths in the file `record`. Links and bytecode stand for their source."""
        lines = record.read_text(encoding="utf-8", errors="replace").splitlines()
        paths = {Path(_BYTECODE.sub(r"\1.py", line)).resolve() for line in lines}
        names = {path.relative_to(self._root).as_posix() for path in paths if path.is_relative_to(self._root)}
        return sorted(names & self._objects.keys())

    def _matching(self, pattern):
        if pattern in self._objects:
            return [pattern]
        if pattern not in self._matches:
            below = str(PurePosixPath(pattern, "*"))
            self._matches[pattern] = matching(self._objects, pattern) + matching(self._objects, below)
        if not self._matches[pattern]:  # or a renamed input would drop out of the digest
            raise click.ClickException(f"a job has the input {pattern}, which the commit lacks")
        return self._matches[pattern]
