"""The fixtures of the tests of `--follow`."""

import pytest

from raftkv.admin.redis_import.follow import follower
from tests.cli.follow.sides import running_sides


@pytest.fixture
def sides(tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "QUIET_S", 0.01)
    with running_sides(tmp_path) as both:
        yield both
