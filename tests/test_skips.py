"""A test run ends with one line about the skipped tests."""

from tests.skips import summarize


def test_the_line_names_only_what_is_missing():
    """Each package appears once, and a test that no installation would enable is not promised."""
    reasons = ["redis-server is not installed"] * 2 + ["etcd's cases are not at x; set RAFTKV_VECTORS", "needs root"]
    assert summarize(reasons) == (
        "4 skipped (PYTEST_ARGS=-rs says why). To run 3 of them: "
        "apt-get install redis-server; set RAFTKV_VECTORS (see tests/README.md)"
    )
    assert summarize(["needs root"]) == "1 skipped (PYTEST_ARGS=-rs says why)."
