"""Scripts in a cluster of real nodes, with the real Lua process."""

import threading

import pytest

from raftkv.errors import ReplyError
from raftkv.testing import Cluster

ADD = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"


@pytest.mark.long
def test_scripts_apply_once_through_a_leader_kill():
    """Clients of embedded nodes and of the library count without a gap or a repeat, and the next leader knows the
    stored script."""
    with Cluster(3) as cluster:
        sha = cluster.client.execute("SCRIPT", "LOAD", ADD)
        leader = cluster.leader
        clients = [cluster.client, *(node.client for node in cluster.nodes if node is not leader)]
        counts, started = [], threading.Event()

        def count(client):
            for _ in range(60):
                counts.append(client.execute("EVALSHA", sha, 1, "n", timeout=60))
                if len(counts) >= 30:
                    started.set()

        threads = [threading.Thread(target=count, args=(client,)) for client in clients]
        for thread in threads:
            thread.start()
        assert started.wait(60)
        cluster.kill(leader)
        for thread in threads:
            thread.join(120)
        assert sorted(counts) == list(range(1, 181))


@pytest.mark.exhaustive
def test_an_endless_script_causes_no_election():
    """It runs for several election timeouts, and then has no effect."""
    with Cluster(3) as cluster:
        cluster.client.set("k", "before")
        leader = cluster.leader
        with pytest.raises(ReplyError, match="script_timeout_ms"):
            cluster.client.execute("EVAL", "redis.call('del', 'k') while true do end", 0, timeout=30)
        assert cluster.leader is leader
        assert cluster.client.execute("EVAL", "return redis.call('get', 'k')", 0) == b"before"
