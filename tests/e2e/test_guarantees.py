"""Per-connection read and write guarantees on real nodes that hang and crash."""

import signal
import statistics
import sys
import time

import pytest

from raftkv.errors import ReplyError
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import MakeCluster


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGSTOP")
def test_a_lease_does_not_outlive_a_pause(cluster: Cluster) -> None:
    """While the leader is paused, a new one accepts a write. A lease read on the resumed node sees that write."""
    leader = cluster.wait_for_leader()
    status = cluster.status(leader)
    assert status is not None
    with cluster.connect(leader) as reader:
        assert reader.call("RAFTKV.CHANGE", str(status.configuration), "leases", "on")
        assert reader.call("RAFTKV.READ", "lease") == b"OK"
        assert reader.call("SET", "k", "old") == b"OK"
        for _ in range(50):
            assert reader.call("GET", "k") == b"old"
        cluster.process(leader).signal(signal.SIGSTOP)
        others = [name for name in cluster.names if name != leader]

        def written() -> bool:
            for name in others:
                try:
                    with cluster.connect(name) as connection:
                        return connection.call("SET", "k", "new") == b"OK"
                except ReplyError:
                    continue
            return False

        cluster.wait("a write without the leader", written)
        cluster.process(leader).signal(signal.SIGCONT)
        assert reader.call("GET", "k") == b"new"


@pytest.mark.long
def test_wait_for_replicas_does_not_wait_for_a_heartbeat(cluster: Cluster) -> None:
    """This also holds on a follower."""
    with cluster.connect(cluster.followers()[0]) as connection:
        for acknowledged, wait in (("all", False), ("quorum", True)):
            assert connection.call("RAFTKV.ACK", acknowledged) == b"OK"
            taken_s = []
            for number in range(31):
                began_s = time.monotonic()
                assert connection.call("SET", "k", str(number)) == b"OK"
                if wait:
                    assert connection.call("WAIT", "2", "5000") == 2
                taken_s.append(time.monotonic() - began_s)
            assert statistics.median(taken_s) < 0.05


@pytest.mark.long
def test_a_write_that_a_dead_node_lacks_gets_its_own_error(make_cluster: MakeCluster) -> None:
    """With `all`, the answer says that the write has happened and who does not have it; it is there, and the next one is answered when the
    node is back."""
    cluster = make_cluster(3, ("--request-timeout-ms", "1000"))
    leader = cluster.wait_for_leader()
    dead = cluster.followers()[0]
    with cluster.connect(leader) as connection:
        assert connection.call("RAFTKV.ACK", "all") == b"OK"
        assert connection.call("SET", "k", "v") == b"OK"
        cluster.kill(dead)
        with pytest.raises(ReplyError, match=f"UNDERREPLICATED .* {dead}"):
            connection.call("SET", "k", "w")
        assert connection.call("GET", "k") == b"w"
        cluster.start(dead)
        cluster.wait_until_equal()
        assert connection.call("SET", "k", "x") == b"OK"


@pytest.mark.long
@pytest.mark.harmless
def test_own_writes_are_read_anywhere(cluster: Cluster) -> None:
    """The number of the entry is all that has to be carried from one connection to the next."""
    names = [cluster.wait_for_leader(), *cluster.followers()]
    index = 0
    for number in range(100):
        with cluster.connect(names[number % 3]) as connection:
            assert connection.call("RAFTKV.READ", "session", str(index)) == b"OK"
            assert connection.call("GET", "k") == (str(number).encode() if number else None)
            assert connection.call("SET", "k", str(number + 1)) == b"OK"
            told = connection.call("RAFTKV.INDEX")
            assert isinstance(told, int)
            index = told
