"""The pytest fixture `raftkv_cluster`, for testing applications that use raftkv.

pytest loads this module wherever raftkv is installed, so the server is imported only when a test uses the fixture.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from raftkv.testing.cluster import Cluster


@pytest.fixture
def raftkv_cluster() -> Iterator[Cluster]:
    """Provide a running three-node `raftkv.testing.Cluster`, whose nodes the test may kill, pause and partition."""
    from raftkv.testing.cluster import Cluster

    with Cluster() as cluster:
        yield cluster
