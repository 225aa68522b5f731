"""Tests for the lookup of acknowledged writes after the leader is killed."""

from pathlib import Path

import pytest

from raftkv_bench.guarantees import find_missing
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.systems.servers import Node
from tests.benchmarks.fixed_reply_server import answering


@pytest.mark.parametrize(("reply", "lost"), [(b":0\r\n", True), (b":1\r\n", False)])
def test_a_write_is_lost_when_the_node_does_not_have_it(reply: bytes, lost: bool) -> None:
    """The reply to EXISTS decides."""
    with answering(reply) as port:
        assert find_missing(Node("n1", port, 0, 0, Path()), [b"one", b"two"]) == [lost, lost]


def test_a_write_that_cannot_be_checked_does_not_count_as_kept() -> None:
    """An error reply does not show that the key exists."""
    with answering(b"-CLUSTERDOWN no leader\r\n") as port, pytest.raises(BenchmarkFailed, match="CLUSTERDOWN"):
        find_missing(Node("n1", port, 0, 0, Path()), [b"one"])
