"""Sharded clusters of real processes."""

from tests.node.shards.conftest import make_sharded, pytest_runtest_makereport, shared_groups, two_groups

__all__ = ["make_sharded", "pytest_runtest_makereport", "shared_groups", "two_groups"]
