"""Fixtures for the end-to-end tests. A failed test shows the end of every node's log.

A test marked `harmless` may change keys but leaves every node running. These tests share one cluster, because starting
a cluster takes longer than most of them.
"""

import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster

MakeCluster = Callable[..., Cluster]


@pytest.fixture
def make_cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MakeCluster]:
    """Provide a function that starts clusters. Their processes are killed when the test ends."""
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
    """Provide the cluster of the `harmless` tests. Its files are large, so they are removed after the last test."""
    directory = tmp_path_factory.mktemp("shared")
    with Cluster(directory) as cluster:
        yield cluster
    shutil.rmtree(directory)


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Cluster:
    """Provide three nodes with a leader and no keys."""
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
    """Register the `harmless` marker."""
    config.addinivalue_line(
        "markers", "harmless: the test leaves the nodes of `cluster` as they were, and may share them"
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the nodes' logs to the report of a failed test."""
    report = yield
    if report.failed:
        report.sections += [("logs of the nodes", cluster.logs()) for cluster in item.stash.get(CLUSTERS, [])]
    return report
