"""The pages and sections that the last release's messages name still exist, because it runs during an upgrade."""

import ast
import re
import subprocess

import pytest

from tests.compat.release import COMMITS
from tests.documents.markdown import prose
from tests.documents.pages import ROOT

REFERENCE = re.compile(r"""(?:['"](?P<section>[A-Z][\w ]+)['"] in )?(?P<page>docs/[\w/-]+\.md)""")


def references_in(source):
    """Return the page and the section, or "", of each reference in a module's strings, other than its docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    strings = [node for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)]
    texts = [node.value for node in strings if node not in docstrings]
    return {(page, section) for text in texts for section, page in REFERENCE.findall(text)}


def modules_naming_a_page(commit):
    def git(*words):
        return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, check=False, timeout=60)

    if git("cat-file", "-e", commit).returncode:
        pytest.skip(f"commit {commit} is not in this checkout; run `git fetch --unshallow` in a clone")
    names = git("grep", "-l", "docs/", commit, "--", "raftkv/*.py", "cli/*.py").stdout.split()
    assert names
    return {git("show", name).stdout for name in names}


def leads_there(page, section):
    """A page whose section has moved may link to it by its name instead."""
    if not (ROOT / page).exists():
        return False
    return not section or bool(re.search(rf"(?im)^#+ {section}$|\[{section}\]\(", prose(ROOT / page)))


@pytest.mark.long
def test_every_page_and_section_that_the_last_release_names_can_be_found():
    sources = modules_naming_a_page([*COMMITS.values()][-1])
    references = {reference for source in sources for reference in references_in(source)}
    assert ("docs/operations/recovery.md", "Restoring a node") in references
    assert sorted(reference for reference in references if not leads_there(*reference)) == []


def test_a_missing_page_or_section_of_a_message_is_detected():
    page, gone = "docs/start.md", "docs/" + "gone.md"
    source = f"""'docs/README.md'\nraise Error(f"{{x}}: see 'Gone' in " "{page}, {page} or {gone}")"""
    found = {reference: leads_there(*reference) for reference in references_in(source)}
    assert found == {(page, "Gone"): False, (page, ""): True, (gone, ""): False}
