"""Scripts through the methods of raftkv's clients, and SCRIPT KILL at a follower."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from raftkv.client import AsyncClient, Client
from raftkv.errors import ReplyError

pytestmark = pytest.mark.harmless

ADD = "return redis.call('incrby', KEYS[1], ARGV[1])"


def test_the_script_methods(cluster):
    """They work on a client, in a pipeline and in a transaction."""
    with Client(f"raftkv://{cluster.address('n1')}", decode_responses=True) as client:
        assert client.eval("return {KEYS[1], ARGV[1], 3}", 1, "k", 2.5) == ["k", "2.5", 3]
        assert client.script_flush()
        sha = client.script_load(ADD)
        assert client.script_exists(sha, "0" * 40) == [True, False]
        assert client.pipeline().evalsha(sha, 1, "n", 1).eval(ADD, 1, "n", 2).execute() == [1, 3]
        with client.transaction("n") as transaction:
            transaction.evalsha(sha, 1, "n", 4)
        assert client.eval_ro("return redis.call('get', 'n')", 0) == "7"
        with pytest.raises(ReplyError, match="read-only"):
            client.evalsha_ro(sha, 1, "n", 1)


def test_a_registered_script_is_sent_when_it_is_missing(cluster):
    """It runs once for each call, even if it returns NOSCRIPT itself."""

    async def add_twice():
        async with AsyncClient(f"raftkv://{cluster.address('n2')}") as client:
            await client.script_flush()
            add = client.register_script(ADD)
            return [await add(keys=["n"], args=[1]) for _ in range(2)]

    assert asyncio.run(add_twice()) == [1, 2]
    with Client(f"raftkv://{cluster.address('n1')}") as client:
        client.script_flush()
        assert client.register_script(ADD)("n", "10") == 12
        failing = client.register_script("redis.call('incr', 'n') return {err='NOSCRIPT of its own'}")
        for _ in range(2):
            with pytest.raises(ReplyError, match="of its own"):
                failing()
        assert client.get("n") == b"14"


def test_script_kill_at_a_follower_stops_the_script(cluster):
    """The script runs on the leader, and has no effect."""
    one, other = map(cluster.redis, cluster.followers())

    def killed():
        try:
            return other.script_kill()
        except redis.ResponseError as error:
            assert "No scripts in execution" in str(error)  # noqa: PT017
            return False

    assert not killed()
    with ThreadPoolExecutor() as pool:
        endless = pool.submit(one.eval, "redis.call('set', 'k', 1) while true do end", 0)
        cluster.wait("the script to be killed", killed)
        assert "SCRIPT KILL" in str(endless.exception())
    assert one.get("k") is None
