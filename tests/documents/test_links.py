"""Links, anchors and paths in the Markdown files resolve, and so do the manual's paths named in the source."""

import functools
import re
from pathlib import Path

import pytest

from tests.documents.markdown import anchor, prose

ROOT = Path(__file__).resolve().parents[2]
TREES = ("benchmarks", "cli", "docs", "examples", "raftkv", "tests")
FROZEN = (
    ROOT / "tests/compat/old",
    ROOT / "tests/compat/documented/catalogue.py",
    ROOT / "tests/compat/documented/upgrade_steps.toml",
    ROOT / "raftkv/kv/versions/v1_rules.py",
    ROOT / "tests/release/test_jobs.py",
    ROOT / "tests/release/test_runner.py",
)
"""Code that describes an earlier release, and may name the pages that it had, or that describes an invented tree."""


def files(*suffixes):
    paths = [*ROOT.iterdir(), *(path for tree in TREES for path in (ROOT / tree).rglob("*"))]
    return [path for path in paths if path.suffix in suffixes and not any(map(path.is_relative_to, FROZEN))]


@functools.cache
def anchors(path):
    """Return the anchors that GitHub gives to the headings of a file."""
    return set(map(anchor, re.findall(r"(?m)^#+ (.*)$", prose(path))))


def links(path):
    """Return the targets of the relative links in a Markdown file."""
    text = re.sub(r"`[^`\n]*`", "", prose(path))
    return [target for target in re.findall(r"\]\(([^)\s]+)\)", text) if not re.match(r"[a-z]+:", target)]


def resolves(target, source):
    name, _, section = target.partition("#")
    path = source.parent / name if name else source
    return path.exists() and (not section or section in anchors(path))


@pytest.mark.long
def test_relative_links_and_anchors_resolve():
    """Every link leads to an existing file, and to an existing heading if it names one."""
    broken = [(page, target) for page in files(".md") for target in links(page) if not resolves(target, page)]
    assert [f"{page.relative_to(ROOT)}: {target}" for page, target in broken] == []


def test_a_broken_link_is_detected(tmp_path):
    """A missing file and a missing heading count; code and external links do not."""
    page = tmp_path / "page.md"
    page.write_text("# A `b`: c\n[1](#a-b-c) [2](page.md#d) [3](gone.md) [4](https://x) `[5](y)`\n```\n# d\n```\n")
    assert [target for target in links(page) if not resolves(target, page)] == ["page.md#d", "gone.md"]


@pytest.mark.long
def test_manual_paths_in_the_source_resolve():
    """Messages, docstrings and comments send readers to pages that exist."""
    broken = [
        f"{path.relative_to(ROOT)}: {target}"
        for path in [*files(".py", ".md", ".toml", ".cfg"), ROOT / "Makefile", ROOT / ".ci/run"]
        for target in re.findall(r"(?<![\w/])docs/[\w/.-]+\.\w+(?:#[\w-]+)?", path.read_text(encoding="utf-8"))
        if not resolves(target, ROOT / "README.md")
    ]
    assert broken == []


@pytest.mark.long
def test_sections_named_in_messages_exist():
    """A page may keep its name while the section that a message quotes moves elsewhere."""
    quoted = [
        found
        for path in files(".py")
        for found in re.findall(r"""['"]([A-Z][\w ]+)['"] in (docs/[\w/-]+\.md)""", path.read_text(encoding="utf-8"))
    ]
    assert quoted
    assert [(heading, page) for heading, page in quoted if f"# {heading}\n" not in prose(ROOT / page)] == []


def test_source_files_named_in_the_manual_exist():
    """A path such as `storage/wal/log.py` is the end of the path of a real file."""
    sources = [path.as_posix() for tree in TREES for path in (ROOT / tree).rglob("*.py")]
    missing = [
        f"{page.relative_to(ROOT)}: {name}"
        for page in [*(ROOT / "docs").rglob("*.md"), ROOT / "CONTRIBUTING.md", ROOT / "tests/README.md"]
        for name in re.findall(r"`(\w+/[\w/]+\.py)`", prose(page))
        if not any(source.endswith(f"/{name}") for source in sources)
    ]
    assert missing == []


def test_the_index_lists_every_page():
    """No page of the manual is unreachable from its index."""
    indexes = [ROOT / "docs" / name for name in ("README.md", "internals/README.md", "reference/python-api.md")]
    listed = {(index.parent / target.partition("#")[0]).resolve() for index in indexes for target in links(index)}
    assert set((ROOT / "docs").rglob("*.md")) - listed == {indexes[0]}
