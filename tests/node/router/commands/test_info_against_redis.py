"""Monitoring agents look up the replication fields that Redis has in each role."""

import shutil
from contextlib import closing

import pytest

from raftkv.net.loopback import HOST, Ports
from raftkv.node.router.interfaces import NodeFacts, PeerFacts
from tests.kv.redis_server import RedisServer
from tests.node.router.harness import RouterHarness
from tests.waiting import wait_until


def names_in(text):
    return [line.partition(b":")[0] for line in text.splitlines()]


def fields_of_redis(server, state):
    def probe():
        text = server.ask([b"INFO", b"replication"])
        return state in text and names_in(text)

    return wait_until(f"Redis to report {state}", probe)


def fields_of_node(leader, **facts):
    harness = RouterHarness()
    harness.facts = NodeFacts(peers=(PeerFacts(node="n2", connected=True),), **facts)
    if leader == "n1":
        harness.lead()
    else:
        harness.follow(leader)
    return names_in(harness.do("INFO replication")[0].text)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")
def test_the_replication_section_has_redis_fields_in_every_role(tmp_path):
    port = str(Ports.free(1).client[0])
    options = ("--bind", HOST, "--port", port, "--repl-diskless-sync-delay", "0")
    with closing(RedisServer(tmp_path)) as replica:
        with closing(RedisServer(tmp_path, *options)) as master:
            replica.ask([b"REPLICAOF", HOST.encode(), port.encode()])
            assert fields_of_redis(replica, b"master_link_status:up") == fields_of_node("n2")
            assert fields_of_redis(master, b"state=online") == fields_of_node("n1")
        assert fields_of_redis(replica, b"master_link_status:down") == fields_of_node(None)
