"""A test run ends with one line about the skipped tests."""

import pytest

from tests.skips import refuse_unlisted, summarize


def test_the_line_names_only_what_is_missing():
    """Each package appears once, and a test that no installation would enable is not promised."""
    reasons = ["redis-server is not installed"] * 2 + ["etcd's cases are not at x; set RAFTKV_VECTORS", "needs root"]
    assert summarize(reasons) == (
        "4 skipped (PYTEST_ARGS=-rs says why). To run 3 of them: "
        "apt-get install redis-server; set RAFTKV_VECTORS (see tests/README.md)"
    )
    assert summarize(["needs root"]) == "1 skipped (PYTEST_ARGS=-rs says why)."


@pytest.mark.parametrize(
    ("strict", "reason", "outcome"),
    [
        ("1", "could not import 'arq'", "failed"),
        ("1", "Helm is not installed", "failed"),
        ("1", "needs root", "skipped"),
        ("", "could not import 'arq'", "skipped"),
    ],
)
def test_ci_fails_on_a_skip_that_is_not_listed(monkeypatch, strict, reason, outcome):
    monkeypatch.setenv("STRICT_SKIPS", strict)
    report = pytest.CollectReport("test_x.py", "skipped", ("test_x.py", 1, reason), [])
    assert refuse_unlisted(report).outcome == outcome
