"""The markers put every test into exactly one of `make test`, `make test-slow` and the exhaustive rest."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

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


@pytest.mark.long
@pytest.mark.parametrize(
    ("selection", "cases"), [("not long", "acgh"), ("long and not exhaustive", "e"), ("exhaustive", "bdf")]
)
def test_a_sample_stays_and_the_other_cases_are_exhaustive(tmp_path, selection, cases):
    """A sample is evenly spaced and keeps the tier of its test."""
    example = tmp_path / "test_example.py"
    example.write_text(EXAMPLE)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "tests.conftest",
        "--collect-only",
        "-q",
        "-m",
        selection,
        str(example),
    ]
    done = subprocess.run(
        command, cwd=Path(__file__).parents[1], capture_output=True, text=True, timeout=120, check=True
    )
    assert "".join(re.findall(r"::test_\w+\[(\w)\]", done.stdout)) == cases
