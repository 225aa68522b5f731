"""The users' pages describe the current release. Remarks on older ones belong in the upgrade notes."""

import re

import raftkv
from tests.compat.release import COMMITS
from tests.documents.markdown import prose
from tests.documents.pages import ROOT


def older_releases_in(text):
    """Return the numbers of raftkv's earlier releases that stand in a text."""
    older = COMMITS.keys() - {raftkv.__version__}
    return [number for number in re.findall(r"\d+(?:\.\d+)+", text) if number in older]


def test_only_the_upgrade_notes_name_an_older_release():
    pages = [page for page in (ROOT / "docs").rglob("*.md") if page.parent.name != "internals"]
    found = {page.relative_to(ROOT).as_posix(): older_releases_in(prose(page)) for page in pages}
    assert {name: numbers for name, numbers in found.items() if numbers} == {}


def test_a_release_is_distinguished_from_addresses_and_other_numbers():
    assert older_releases_in(f"0.9.0, 10.0.9.0, 0.0.0.0, 0.9 s, {raftkv.__version__} and 0.10.0.") == [
        "0.9.0",
        "0.10.0",
    ]
