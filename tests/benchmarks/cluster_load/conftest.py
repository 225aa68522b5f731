"""The fixture for real Redis servers."""

import shutil
from contextlib import closing

import pytest

from tests.benchmarks.cluster_load.servers import Servers


@pytest.fixture
def servers(tmp_path):
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    with closing(Servers(tmp_path)) as started:
        yield started
