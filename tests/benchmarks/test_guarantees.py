"""How acknowledged writes are looked for after a leader was killed."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftkv_bench.guarantees import ask_for
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.systems.servers import Node
from tests.benchmarks.loads.test_generator import answering


@pytest.mark.parametrize(("reply", "lost"), [(b":0\r\n", True), (b":1\r\n", False)])
def test_a_write_is_lost_when_the_node_does_not_have_it(reply: bytes, lost: bool) -> None:
    """That is what EXISTS says."""
    with answering(reply) as port:
        assert ask_for(Node("n1", port, 0, 0, Path()), [b"one", b"two"]) == [lost, lost]


def test_a_write_that_the_node_does_not_tell_of_does_not_count_as_kept() -> None:
    """An error is no answer to whether it is there."""
    with answering(b"-CLUSTERDOWN no leader\r\n") as port, pytest.raises(BenchmarkFailed, match="CLUSTERDOWN"):
        ask_for(Node("n1", port, 0, 0, Path()), [b"one"])
