"""`make test-repeat` selects the tests that a change can affect."""

import shutil

import pytest

from tests.repeat import changed_tests
from tests.waiting import run_program

MODULE = "LIMIT = 1\ndef test_a(): assert 1\ndef test_b(): assert 2\n"


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_changed_functions_and_modules_with_changed_helpers_are_selected(tmp_path):
    """A new file counts before git knows it, and a comment is no change."""
    tests = tmp_path / "tests"
    tests.mkdir()
    for name in "comment", "function", "helper", "removed":
        (tests / f"test_{name}.py").write_text(MODULE)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for words in ["init"], ["add", "."], ["commit", "-m", "first"]:
        run_program([*git, *words], cwd=tmp_path)
    (tests / "test_comment.py").write_text("# comment\n" + MODULE)
    (tests / "test_function.py").write_text(MODULE.replace("assert 2", "assert 3"))
    (tests / "test_helper.py").write_text(MODULE.replace("LIMIT = 1", "LIMIT = 2"))
    (tests / "test_new.py").write_text("def test_c(): assert 1\n")
    (tests / "test_removed.py").unlink()
    expected = ["tests/test_function.py::test_b", "tests/test_helper.py", "tests/test_new.py::test_c"]
    assert list(changed_tests("HEAD", tmp_path)) == expected
