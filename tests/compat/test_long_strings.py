"""Long strings give the replies of a real Redis throughout a rollback to release 0.5.0 and an upgrade from it."""

import contextlib
import random

import pytest
import redis

from raftkv.kv.replies import Failure, Simple
from raftkv.kv.types.chunked_string import CHUNKING
from raftkv.kv.versions import MACHINE_VERSION
from tests.compat.nodes import NodeProcess, call, wait_until
from tests.kv.long_strings import KEYS, request
from tests.scale import scaled

OLD_KEYS = [b"old:%d" % number for number in range(12)]


def compare(node, server, words):
    """Check that the node replies as Redis does."""
    expected = server.ask(words)
    if isinstance(expected, Failure):
        with pytest.raises(redis.ResponseError) as raised:
            node.call(words)
        assert str(raised.value).endswith(expected.message)
    else:
        assert node.call(words) == (expected.text.encode() if isinstance(expected, Simple) else expected), words[:2]


@pytest.mark.long
def test_a_rolling_upgrade_changes_no_reply(releases, server, tmp_path):
    """Each node's own state is compared after each step. Rows that the release wrote are edited after the last."""
    rng, release = random.Random(0), releases("0.5.0")
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(NodeProcess(tmp_path, name)) for name in ("n1", "n2", "n3")]
        options = ("--cluster", ",".join(f"{node.name}={node.peer}" for node in nodes))

        def run(count):
            for _ in range(count):
                if (words := request(rng, CHUNKING))[0] not in (b"flushdb", b"swapdb"):
                    compare(rng.choice(nodes), server, words)
            for node in nodes:
                node.wait_until_serving()
                assert call(node.client, "READONLY", [b"MGET", *KEYS])[1] == server.ask([b"MGET", *KEYS])

        for node in nodes:
            node.start(*options, release=release)
        for node in nodes:
            node.wait_until_serving()
        for key in OLD_KEYS:
            compare(nodes[0], server, [b"SET", key, rng.randbytes(150_000)])
        for number, source in ((0, None), (0, release), (0, None), (1, None), (2, None)):
            run(scaled(200))
            nodes[number].stop()
            nodes[number].start(*options, release=source)
            nodes[number].wait_until_serving()
        wait_until("the raise", lambda: b"raft_machine_version:%d" % MACHINE_VERSION in nodes[0].call("INFO raft"))
        edits = ("APPEND x", "SETRANGE 65535 xy", "BITFIELD INCRBY u9 99 1", "EXPIRE 90000", "GETEX EX 90000", "STRLEN")
        for key, edit in zip(OLD_KEYS, 2 * edits, strict=True):
            name, *arguments = edit.encode().split()
            for words in ([name, key, *arguments], [b"GET", key], [b"RENAME", key, rng.choice(KEYS)]):
                compare(rng.choice(nodes), server, words)
            run(scaled(100))
        assert not [event for node in nodes for event in node.events() if "diverge" in event["event"]]
