"""Which slow tests belong to a change. Each change has three groups, and all three precede those of an older change:

1. the changed test files, and the files in the folder that mirrors the changed package;
2. the files that name a changed module or file, and the `PROGRAMS` that check it;
3. the folders around the mirror, nearest first, the files that name the changed package, and the `SUITES` that check it.
"""

import re
from dataclasses import dataclass
from pathlib import PurePosixPath
from random import Random

from tests.mentions import module_name, modules_named
from tests.tiers import LONG_TESTS


@dataclass(frozen=True)
class Program:
    """A check that runs as `python ARGUMENTS`. It cannot be divided, so it starts only if `seconds` remain."""

    arguments: str
    seconds: int
    needs_namespaces: bool = False

    def __str__(self):
        return f"python {self.arguments}"


_CORE = ("raftkv/raft/", "raftkv/storage/", "raftkv/node/replica/")
PROGRAMS = {
    Program("-m raftkv_cli chaos", 35): ("cli/chaos/", *_CORE),
    Program("-m raftkv_cli chaos --workload append", 30): ("cli/chaos/", *_CORE),
    Program("-m tests.game_day recover restore", 60, needs_namespaces=True): (
        "tests/game_day/",
        "cli/recovery/",
        "raftkv/admin/recovery/",
        "raftkv/server/recovery/",
        "raftkv/backup/restore/",
    ),
    Program("-m tests.mutants --seconds 30 --since $SINCE", 35): (
        "tests/mutants/",
        "tests/fuzz/",
        "tests/server_sim/",
        "raftkv/sim/",
    ),
    Program("-m pytest -q tests/drills -m 'not exhaustive'", 90): ("tests/drills/",),
}
_SERVERS = ("raftkv/server/", "raftkv/node/membership/", "raftkv/admin/recovery/")
SUITES = {
    "tests/automation/": _SERVERS,
    "tests/compat/": ("raftkv/codec/", "raftkv/storage/", "raftkv/kv/versions/", "raftkv/kv/commands/v1/"),
    "tests/conformance/": ("raftkv/kv/", "raftkv/node/router/"),
    "tests/documents/": ("docs/",),
    "tests/server_sim/": _SERVERS,
    "tests/sim/": ("raftkv/raft/", "raftkv/storage/", "raftkv/node/"),
}
"""Folders whose tests run this code through a simulator or another program, and so need not name it."""

_TESTS = PurePosixPath("tests")
_WAITING = re.compile(r"\btests\.(waiting|e2e)\b|\bsubprocess\b")
"""Signs of real processes. A file without them is probably cheap, so it takes its turn earlier."""
_SLOW_MARKER = re.compile(r"\bmark\.(long|simulated)\b")


class Priorities:
    """Orders the files with slow tests below `root`. `rotation` decides between files of the same priority."""

    def __init__(self, root, rotation):
        texts = {
            path.relative_to(root).as_posix(): path.read_text(encoding="utf-8")
            for path in sorted(root.glob("tests/**/test_*.py"))
            if not path.is_relative_to(root / "tests/drills")  # a drill takes minutes, so it is one of the `PROGRAMS`
        }
        self._homes = {name: _home(root, PurePosixPath(name).parent) for name in texts}
        self._root = root
        slow = [name for name, text in texts.items() if name in LONG_TESTS or _SLOW_MARKER.search(text)]
        self.files = Random(rotation).sample(slow, len(slow))
        self._texts = texts
        self._modules = {name: modules_named(texts[name]) for name in slow}

    def groups(self, changes):
        """Return the groups of files and programs for `changes`, in order. Each appears only in its first group."""
        groups, seen = [], set()
        for paths in changes:
            for group in self._groups_of([*map(PurePosixPath, paths)]):
                if new := [one for one in dict.fromkeys(group) if one not in seen]:
                    groups.append(new)
                    seen.update(new)
        return groups

    def _groups_of(self, paths):
        names = [*map(str, paths)]
        mirrors = {self._mirror(path) for path in paths}
        naming = self._naming(paths)
        own = [file for file in self.files if file in names or self._homes[file] in mirrors]
        namesakes = tuple(f"test_{path.stem}" for path in paths)
        yield sorted(
            own,
            key=lambda file: (
                file not in names,
                not PurePosixPath(file).name.startswith(namesakes),
                file not in naming,
                bool(_WAITING.search(self._texts[file])),
            ),
        )
        yield [*_checking(PROGRAMS, names), *naming]
        above = {folder for mirror in mirrors - {None} for folder in (mirror, *mirror.parents[:-2])}
        folders = [f"{folder}/" for folder in sorted(above, key=lambda folder: (-len(folder.parts), folder))]
        packages = {module_name(path.parent) for path in paths if _is_source(path) and len(path.parts) > 2}
        yield [
            *(file for folder in folders for file in self.files if file.startswith(folder)),
            *(file for file in self.files if packages & self._modules[file]),
            *(file for file in self.files if file.startswith(tuple(_checking(SUITES, names)))),
        ]

    def _mirror(self, path):
        """Return the nearest folder with tests at or above the mirror of the file's folder, if there is one."""
        if path.match("test_*.py"):  # it changes no other test
            return None
        mirror = _home(self._root, _TESTS.joinpath(*path.parts[path.parts[0] in ("raftkv", "tests") : -1]))
        homes = set(self._homes.values()) - {_TESTS}
        return next((folder for folder in (mirror, *mirror.parents) if folder in homes), None)

    def _naming(self, paths):
        modules = {module_name(path) for path in paths if path.suffix == ".py"} - {"raftkv", "tests"}
        names = [path.name for path in paths if not _is_source(path) and path.name != "__init__.py"]
        return [
            file
            for file in self.files
            if modules & self._modules[file] or any(name in self._texts[file] for name in names)
        ]


def _home(root, folder):
    """Return the folder of tests, or the one above it if it only subdivides the tests of a package or a suite."""
    below = folder.relative_to(_TESTS)
    if len(below.parts) < 2 or (root / "raftkv" / below).is_dir() or (root / below).is_dir():
        return folder
    return _home(root, folder.parent)


def _is_source(path):
    return path.suffix == ".py" and path.parts[0] in ("raftkv", "cli", "benchmarks")


def _checking(table, names):
    return [check for check, folders in table.items() if any(name.startswith(folders) for name in names)]
