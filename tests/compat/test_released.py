"""`make test-released` skips only repeated tests, and its list of broken promises does not grow."""

import tomllib
from pathlib import Path

import pytest

from tests.compat.released import __main__ as released
from tests.compat.released.unchanged import unchanged_tests

LISTED = tomllib.loads((Path(__file__).parent / "released/expected_failures.toml").read_text(encoding="utf-8"))
MODULE = '''
import pytest
from helpers import first, second
SIZE = 3
@pytest.fixture
def data():
    """Some data."""
    return [first] * SIZE
def test_a(data):
    assert data
def test_b():
    assert second
def test_guide():
    assert open("docs/start.md")
'''


@pytest.mark.parametrize(
    ("old", "new", "skipped"),
    [
        ("Some data", "Other words", ["test_a", "test_b"]),
        ("test_a", "test_renamed", ["test_a", "test_b"]),
        ("first, second", "first, second, third", ["test_a", "test_b"]),
        ("def test_b", "@pytest.mark.long\ndef test_b", ["test_a", "test_b"]),
        ("def test_b", "@pytest.mark.exhaustive\ndef test_b", ["test_a"]),
        ("assert second", "assert not second", ["test_a"]),
        ("SIZE = 3", "SIZE = 4", ["test_b"]),
        ("from helpers", "from others", []),
        ("SIZE = 3", "SIZE = 3\npytestmark = pytest.mark.exhaustive", []),
        ("@pytest.fixture", "@pytest.fixture(autouse=True)", []),
    ],
)
def test_a_test_is_skipped_only_if_it_and_its_helpers_are_unchanged(old, new, skipped):
    """A released test that is skipped must be one that the current suite runs too."""
    assert unchanged_tests(MODULE, MODULE.replace(old, new)) == skipped


def test_only_the_last_release_with_a_test_runs_it(tmp_path, monkeypatch):
    def unpack(source, tree):
        path = Path(tree, "tests/client/test_since_removed.py")
        path.parent.mkdir(parents=True)
        path.write_text(source)

    *_, older, latest = released.COMMITS
    monkeypatch.setattr(released, "archive_of", {latest: MODULE.replace("SIZE = 3", "SIZE = 4")}.get)
    monkeypatch.setattr(released, "unpack", unpack)
    unpack(MODULE, tmp_path)
    assert list(released.left_out(older, tmp_path, ["--distinct"])) == ["tests/client/test_since_removed.py::test_b"]
    assert list(released.left_out(older, tmp_path, ["--skip-unchanged"])) == []
    assert list(released.left_out(latest, tmp_path, ["--distinct"])) == []


def test_each_expected_failure_names_its_releases():
    """Otherwise the corrected test of the next release, which keeps its name, would have to fail too."""
    patterns = [pattern for patterns in LISTED["corrected"].values() for pattern in patterns]
    assert [pattern for pattern in patterns if pattern.startswith("*")] == []


def test_the_list_of_broken_promises_only_shrinks():
    """A new break must be fixed, not listed."""
    patterns = [pattern for patterns in LISTED["broken"].values() for pattern in patterns]
    assert len(patterns) <= 4
    assert all(pattern.startswith("0.3.0 ") for pattern in patterns)
