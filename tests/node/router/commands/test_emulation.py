"""What `emulate_redis` changes apart from tracking, and the options of Redis 7.4 that need no setting."""

import pytest

from raftkv.kv.replies import Failure
from raftkv.node.router.interfaces import SocketFacts
from tests.node.router.caching_node import Caching
from tests.node.router.harness import RouterHarness

DISABLED = Failure("ERR", "This instance has cluster support disabled")


def test_the_node_is_a_single_redis_of_the_newer_version():
    hello, info, config = Caching().run("HELLO", "INFO server cluster", "CONFIG GET cluster-enabled")
    assert (hello[b"version"], hello[b"mode"]) == (b"7.4.0", b"standalone")
    assert {b"redis_version:7.4.0", b"cluster_enabled:0"} <= set(info.text.split())
    assert config == {b"cluster-enabled": b"no"}


def test_only_raftkvs_own_discovery_gets_an_answer_to_cluster():
    node = Caching()
    assert node.run("CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER INFO", "CLUSTER KEYSLOT k") == [DISABLED] * 4
    assert node.run("ROLE", "CLUSTER SLOTS")[1] == DISABLED
    assert not node.router.front_end.connections.by_id[1].has_asked_map
    _, slots, info = node.run("RAFTKV.SHARDS", "CLUSTER SLOTS", "CLUSTER INFO")
    assert (slots[0][:2], info) == ([0, 16383], DISABLED)


def test_xinfo_has_the_active_times_also_in_a_transaction():
    node = Caching()
    node.write(
        "XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "HSET h name 1 pending 1 idle 1"
    )
    node.now_ms += 70
    assert node.run("XINFO CONSUMERS s g") == [[{b"name": b"c", b"pending": 1, b"idle": 70, b"inactive": 70}]]
    node.run("MULTI", "XINFO STREAM s FULL", "HGETALL h")
    [[full, similar]] = node.run("EXEC")
    [consumer] = full[b"groups"][0][b"consumers"]
    assert list(consumer) == [b"name", b"seen-time", b"active-time", b"pel-count", b"pending"]
    assert len(similar) == 3


@pytest.mark.parametrize(
    ("age", "reply"), [("60", 1), ("61", 0), ("0", Failure("ERR", "maxage should be greater than 0"))]
)
def test_kill_takes_a_maximum_age(age, reply):
    node = RouterHarness()
    node.router.open(2, "127.0.0.1:2")
    node.sockets[2] = SocketFacts(age_seconds=60)
    assert node.do(f"CLIENT KILL MAXAGE {age}") == [reply]
