"""The release's programs after their upgrade steps, and a checkout in which they run.

A page and the test that runs it change together, so both come from the release. The tests' helpers know raftkv's
internals, so they are today's.
"""

import functools
import io
import re
import shutil
import tarfile
import tomllib
from pathlib import Path

from tests.compat.documented.catalogue import RELEASE, RUNNER_DATA, RUNNERS
from tests.compat.release import ROOT, archive_of

EDITS = tomllib.loads(Path(__file__).with_name("upgrade_steps.toml").read_text(encoding="utf-8"))
_BLOCK = re.compile(r"(?ms)^ *```(?:py|python|python3|console|sh)\n.*?^ *```$")


@functools.cache
def upgraded_files():
    """The text of the release's pages, examples and their tests, by path. Raises `HistoryMissing`."""
    runners = [f"tests/{module}" for module in RUNNERS]
    archive = archive_of(RELEASE, "README.md", "docs/*.md", "examples", *runners, *RUNNER_DATA)
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        files = {member.name: tar.extractfile(member).read().decode() for member in tar if member.isfile()}
    for edit in (*EDITS.get("step", ()), *EDITS.get("runner", ())):
        assert edit["old"] in files[edit["file"]], f"this edit changes nothing: {edit['why']}"
        files[edit["file"]] = files[edit["file"]].replace(edit["old"], edit["new"])
    return files


def files_below(path):
    """The names in `upgraded_files` of the file or directory `path`."""
    return [name for name in upgraded_files() if Path(name).is_relative_to(path)]


def is_same_today(name):
    """Return whether today's file has the same code as the upgraded one, so that today's tests run it already."""
    if not (ROOT / name).exists():
        return False
    old, new = upgraded_files()[name], (ROOT / name).read_text(encoding="utf-8")
    return _BLOCK.findall(old) == _BLOCK.findall(new) if name.endswith(".md") else old == new


def build(tree):
    """Fill the directory `tree`. It has no source of raftkv, so its programs import the installed one."""
    shutil.copytree(ROOT / "tests", tree / "tests", ignore=shutil.ignore_patterns("data", "corpus", "__pycache__"))
    shutil.copy(ROOT / "setup.cfg", tree)
    for name, text in upgraded_files().items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(text, encoding="utf-8")
