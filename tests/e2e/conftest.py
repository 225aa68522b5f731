"""The fixtures of the end-to-end tests. A test that fails shows the end of every node's log.

A test that is marked `harmless` leaves every node running as it was, whatever it does to the keys, and shares one cluster with the other
harmless tests: starting a cluster takes longer than most of them.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster

MakeCluster = Callable[..., Cluster]


@pytest.fixture
def make_cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MakeCluster]:
    """Starts clusters; their processes end with the test, however it ends."""
    clusters: list[Cluster] = []
    request.node.stash[CLUSTERS] = clusters
    with ExitStack() as stack:

        def make(count: int = 3, extra: tuple[str, ...] = ()) -> Cluster:
            cluster = Cluster(tmp_path / f"cluster{len(clusters)}", count, extra)
            clusters.append(cluster)
            return stack.enter_context(cluster)

        yield make


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The cluster of the harmless tests. Its files take much space, so they are removed after the last end-to-end test."""
    directory = tmp_path_factory.mktemp("shared")
    with Cluster(directory) as cluster:
        yield cluster
    shutil.rmtree(directory)


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Cluster:
    """Three nodes with a leader, and no keys."""
    if request.node.get_closest_marker("harmless") is None:
        make_cluster: MakeCluster = request.getfixturevalue("make_cluster")
        return make_cluster()
    shared: Cluster = request.getfixturevalue("shared_cluster")
    request.node.stash[CLUSTERS] = [shared]
    assert shared.running() == shared.names, "a test that is said to be harmless has ended a node"
    shared.redis(shared.wait_for_leader()).flushall()
    return shared


CLUSTERS = pytest.StashKey[list[Cluster]]()


def pytest_configure(config: pytest.Config) -> None:
    """Declare the mark."""
    config.addinivalue_line(
        "markers", "harmless: the test leaves the nodes of `cluster` as they were, and may share them"
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the logs of the test's nodes to the report of its failure."""
    report = yield
    if report.failed:
        report.sections += [("logs of the nodes", cluster.logs()) for cluster in item.stash.get(CLUSTERS, [])]
    return report
