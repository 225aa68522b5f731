"""Finds the files that tests use, from their text, because programs that they start cannot be recorded.

A Python file uses the modules of `tests` that it names, the `conftest.py` files above it, the data below its folder, and
every file or folder whose path begins one of its strings. When in doubt, a file counts as used.
"""

import re
import subprocess
from collections import defaultdict
from pathlib import PurePosixPath

from tests.mentions import modules_named

PRODUCT = ("raftkv", "cli", "benchmarks/*.py", "setup.cfg", "setup.py", "pyproject.toml", "Makefile", ".ci")
MANUAL = ("docs", "*.md", "examples", "deploy")
"""The pages, and the files that their commands run."""
_TESTS = PurePosixPath("tests")
_JOINED = re.compile(r"""["'] / f?["']""")
_PATH = re.compile(r"""(?P<base>[\w\]]+ / |\w+\.\w+\(|\)\.\w+\()?f?["'](?P<path>(?!__main__["'])\w[\w./-]*)""")
_IN_CHECKOUT = re.compile(r"([A-Z_]+|root|parent|\d\])( / |\.(joinpath|r?glob)\()|\w*\)?\.with_name\(")
"""What precedes a path that starts from a folder of the checkout, instead of a temporary one."""
_PROGRAM = re.compile(r"""(tests(?:\.\w+)+)(?:["']| (?!import))""")
_IMPORTED = re.compile(r"^\s*(?:from|import) (\w+)", re.MULTILINE)
_DOCSTRING = re.compile(r'(?:\A|(?<=:\n))\s*"""(?s:.*?)"""')


def is_page(name):
    return name.endswith("/README.md") or (name.endswith(".md") and not name.startswith("tests/"))


def is_test(name):
    return PurePosixPath(name).match("test_*.py")


class Uses:
    """Answers for the files that git tracks in `root`."""

    def __init__(self, root):
        self._root, self._direct = root, {}
        listed = subprocess.run(["git", "ls-files", "-z"], cwd=root, capture_output=True, check=True, encoding="utf-8")
        self.files = {name for name in listed.stdout.split("\0") if name}
        self._others = {name for name in self.files if not name.startswith(("raftkv/", "cli/"))}
        self._below = defaultdict(list)
        for name in self._others:
            for folder in PurePosixPath(name).parents:
                self._below[str(folder)].append(name)

    def inputs(self, *names):
        """Return the inputs of a job that runs these files: the product, and all that they use, directly or not."""
        used = self._closure(names)
        return (*PRODUCT, *(MANUAL if any(map(is_page, used)) else ()), *sorted(used))

    def reads_manual(self, name):
        return any(map(is_page, self._closure([name])))

    def _closure(self, names):
        used, waiting = set(names), list(names)
        while waiting:
            name = waiting.pop()
            if name not in self._direct:
                self._direct[name] = set(self._used_by(PurePosixPath(name))) & self._others
            waiting += self._direct[name] - used
            used |= self._direct[name]
        return used

    def _used_by(self, path):
        if not path.is_relative_to(_TESTS) or path.suffix != ".py":
            return
        text = (self._root / path).read_text(encoding="utf-8")
        if path.name != "__init__.py":
            text = _DOCSTRING.sub("", text)
            for module in modules_named(text):
                if module.startswith("tests."):
                    yield from (module.replace(".", "/") + end for end in (".py", "/__init__.py"))
            yield from (f"{name.replace('.', '/')}/__main__.py" for name in _PROGRAM.findall(text))
            yield from (f"{path.parent}/{name}.py" for name in _IMPORTED.findall(text))  # programs import siblings
            yield from self._paths_in(_JOINED.sub("/", text), path)
            if "iter_modules" in text:
                yield from filter(_is_shared, self._below[str(path.parent)])
            if "mark.simulated" in text:
                yield "tests/server_sim/marked/__main__.py"
            if path.is_relative_to("tests/benchmarks"):
                yield from filter(_is_shared, self._below["benchmarks/reference"])
        yield from (f"{folder}/__init__.py" for folder in path.parents)
        if is_test(path):
            yield from (f"{folder}/conftest.py" for folder in path.parents)
        if path.parent != _TESTS and (is_test(path) or "__file__" in text):
            yield from (name for name in self._below[str(path.parent)] if not name.endswith((".py", "/README.md")))

    def _paths_in(self, text, path):
        for match in _PATH.finditer(text):
            start = match["path"]
            if "/" in start and text[match.end()] in "{*":  # the rest is a pattern
                start = start.rpartition("/")[0]
            yield f"{path.parent}/{start}.py"  # as in `celery --app NAME`
            base = match["base"] or ""
            if base == "tmp_path / " or (base == "root / " and "__file__" not in text and "ROOT" not in text):
                continue
            is_path = _IN_CHECKOUT.fullmatch(base) if base else "/" in match["path"]
            for folder in path.parents:
                yield str(folder / start)
                if is_path or (start == "docs" and "ROOT" in text):
                    yield from filter(_is_shared, self._below.get(str(folder / start), ()))


def _is_shared(name):
    """Return whether naming its folder uses the file. That uses no tests, and no page that only describes the folder."""
    return name.startswith("docs/") or not (is_test(name) or is_page(name) or name.endswith("/__main__.py"))
