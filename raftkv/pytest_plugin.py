"""The fixture `raftkv_cluster`, for the tests of programs that use raftkv.

pytest reads this module wherever raftkv is installed, so nothing else is loaded before a test asks for the fixture.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from raftkv.testing.cluster import Cluster


@pytest.fixture
def raftkv_cluster() -> Iterator[Cluster]:
    """Three nodes of raftkv in this process, which the test may kill, pause and cut off: a `raftkv.testing.cluster.Cluster`."""
    from raftkv.testing.cluster import Cluster

    with Cluster() as cluster:
        yield cluster
