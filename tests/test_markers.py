"""The markers put every test into exactly one of `make test`, `make test-slow` and the exhaustive rest."""

import os
import re
import sys
from pathlib import Path

import pytest

from tests.tiers import LONG_TESTS, part
from tests.waiting import run_program

ROOT = Path(__file__).parents[1]
EXAMPLE = """
import pytest

@pytest.mark.sample(2)
@pytest.mark.parametrize("case", "abcd")
def test_quick(case): ...

@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("case", "ef")
def test_slow(case): ...

@pytest.mark.sample(5)
@pytest.mark.parametrize("case", "gh")
def test_few(case): ...
"""


def collect(selection, path, rotation=0, options=()):
    plugin = ["-p", "tests.conftest"] if Path(path).is_absolute() else []  # pytest finds it for the suite's own paths
    command = [sys.executable, "-m", "pytest", *plugin, "--collect-only", "-q", "-m", selection, path, *options]
    return run_program(command, cwd=ROOT, env={**os.environ, "TEST_ROTATION": str(rotation)}).stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("selection", "rotation", "cases"),
    [("not long", 0, "acgh"), ("long and not exhaustive", 0, "e"), ("exhaustive", 0, "bdf"), ("unsampled", 7, "ace")],
)
def test_a_sample_stays_and_the_other_cases_are_exhaustive(tmp_path, selection, rotation, cases):
    """A sample is evenly spaced, moves with the rotation, and keeps the tier of its test."""
    example = tmp_path / "test_example.py"
    example.write_text(EXAMPLE)
    assert "".join(re.findall(r"::test_\w+\[(\w)\]", collect(selection, example, rotation))) == cases


def test_the_parts_hold_each_case_once():
    assert ["abcdefg"[part(f"{number}/3")] for number in (1, 2, 3)] == ["adg", "be", "cf"]
    for text in ("0/3", "4/3", "1/0"):
        with pytest.raises(ValueError, match=text):
            part(text)


@pytest.mark.long
def test_a_part_divides_the_selected_cases(tmp_path):
    example = tmp_path / "test_example.py"
    example.write_text(EXAMPLE)
    assert re.findall(r"\[(\w)\]", collect("not long", example, options=["--part=2/2"])) == ["c", "h"]


@pytest.mark.long
def test_listed_tests_run_in_the_slow_tier():
    """No listed module is lost between the tiers."""
    listed = [name for name in LONG_TESTS if name.startswith("tests/storage/wal/")]
    slow = collect("long", "tests/storage/wal")
    assert listed
    assert [name for name in listed if name not in slow] == []


def test_the_list_of_long_tests_names_existing_modules():
    """A renamed module would return to `make test` unnoticed. A single test gets the marker instead of a line."""
    assert [name for name in LONG_TESTS if not (ROOT / name).is_file()] == []
