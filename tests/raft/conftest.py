"""Fixtures for this folder. `--rewrite` is declared in tests/conftest.py, which pytest always loads."""

import pytest


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    """Whether to rewrite the golden traces instead of comparing them. False if the option is not declared."""
    return bool(request.config.getoption("--rewrite", default=False))
