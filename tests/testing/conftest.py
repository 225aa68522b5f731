"""Fixtures for the tests of `raftkv.testing`."""

import pytest

import raftkv
from raftkv.testing import Cluster


@pytest.fixture
def cluster(own_logging):
    """A cluster of one node. Unlike the plugin's, it blocks no address for the rest of the test process."""
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def tasks(cluster):
    return raftkv.Tasks(cluster.client)
