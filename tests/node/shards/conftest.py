"""Fixtures with sharded clusters of real processes. A failed test shows the end of every node's log."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.conftest import CLUSTERS, pytest_runtest_makereport
from tests.node.shards.cluster import ShardedCluster

__all__ = ["pytest_runtest_makereport"]

MakeSharded = Callable[..., ShardedCluster]


@pytest.fixture
def make_sharded(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MakeSharded]:
    """Provide a function that starts a home group of `count` nodes. Its processes are killed when the test ends."""
    clusters = request.node.stash.setdefault(CLUSTERS, [])
    with ExitStack() as stack:

        def make(count: int = 1, extra: tuple[str, ...] = (), *, enable: bool = True) -> ShardedCluster:
            directory = tmp_path / f"cluster{len(clusters)}"
            stack.callback(shutil.rmtree, directory, ignore_errors=True)
            cluster = ShardedCluster(directory, count, extra)
            clusters.append(cluster)
            stack.enter_context(cluster)
            if enable:
                cluster.enable()
            return cluster

        yield make


@pytest.fixture(scope="package")
def shared_groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ShardedCluster]:
    """Provide the cluster of `two_groups`."""
    directory = tmp_path_factory.mktemp("groups")
    with ShardedCluster(directory, 2) as cluster:
        cluster.enable()
        cluster.split(2)
        yield cluster
    shutil.rmtree(directory)


@pytest.fixture
def two_groups(shared_groups: ShardedCluster, request: pytest.FixtureRequest) -> ShardedCluster:
    """Provide a shared cluster without keys: home (n1, n2; slots 0-8191) and a child (n3, n4). Leave it running."""
    request.node.stash.setdefault(CLUSTERS, []).append(shared_groups)
    for group in shared_groups.groups:
        shared_groups.call(shared_groups.leader(group), "FLUSHALL")
    return shared_groups
