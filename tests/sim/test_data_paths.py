"""The check that seeds reach every place that deletes or replaces data."""

import ast

import pytest

from tests.sim.data_paths import EXEMPTIONS, ROOT, judge, places, places_in

pytestmark = pytest.mark.long


def test_a_deletion_is_found_also_as_a_callback():
    """Discarding an element of a set is none."""
    source = "def end(self):\n    peers.discard(1)\n    background(\n        old.discard, done)\n    disk.unlink(path)"
    found = [(place.name, place.line) for place in places_in(ast.parse(source), "a.py")]
    assert found == [("a.py: end: discard", 4), ("a.py: end: unlink", 5)]


def test_each_exemption_names_a_place_and_a_test_that_exist():
    """Otherwise a place would rely on a test that is gone."""
    assert EXEMPTIONS
    assert set(EXEMPTIONS) <= {place.name for place in places()}
    for test in EXEMPTIONS.values():
        path, _, name = test.partition("::")
        assert f"def {name}(" in (ROOT / path).read_text()


def test_a_place_that_no_process_reaches_is_reported():
    """One process that reaches it is enough."""
    reports = [
        {"files": {f"raftkv/{place.file}": {"executed_lines": [place.line], "missing_lines": []}}}
        for place in places()
        if place.operation != "drop"
    ]
    assert {place.operation for place in judge(reports)} == {"drop"}
