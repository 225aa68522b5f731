"""Waits for acknowledged writes, and checks that none is lost."""

from raftkv_cli.devcluster.writers import Writers
from tests.e2e.cluster import Cluster


def check_all(cluster: Cluster, expected: dict[str, str]) -> None:
    """Read every key of `expected` back, through each node a part."""
    pairs = sorted(expected.items())
    for offset, name in enumerate(cluster.running()):
        part = pairs[offset :: len(cluster.running())]
        with cluster.connect(name) as connection:
            answers = connection.pipeline([("GET", key) for key, _ in part])
        assert list(answers) == [value.encode() for _, value in part]


def write_more(cluster: Cluster, writers: Writers, count: int) -> None:
    """Wait until `count` more writes have been acknowledged."""
    target = writers.count() + count
    cluster.wait(f"{count} more writes to be acknowledged", lambda: writers.count() >= target or writers.failures())
    assert writers.failures() == []
