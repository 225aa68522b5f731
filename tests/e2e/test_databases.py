"""Databases and keyspace notifications on a real cluster, through our clients, the command line and redis-py."""

import asyncio

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.client import Dedicated
from raftkv.client.url import parse_url
from raftkv.testing import Cluster
from raftkv_cli.main import main

pytestmark = pytest.mark.long


def in_database(url, number):
    """Return `url` with the path of a database."""
    nodes, question, options = url.partition("?")
    return f"{nodes}/{number}{question}{options}"


def test_clients_keep_their_database_and_subscribers_get_each_event_once():
    """Also through the death of the leader."""
    import redis

    async def read_async(url):
        async with raftkv.connect_async(url, db=1) as client:
            return await client.get("k")

    with Cluster() as cluster, raftkv.connect(in_database(cluster.url, 1)) as one:
        leader = cluster.leader
        followers = [
            redis.from_url("redis://" + node.url.partition("://")[2].partition("?")[0])
            for node in cluster.nodes
            if node is not leader
        ]
        followers[0].config_set("notify-keyspace-events", "E$x")
        listeners = [follower.pubsub() for follower in followers]
        for listener in listeners:
            listener.psubscribe("__keyevent@1__:*")
            assert listener.get_message(timeout=10)["type"] == "psubscribe"
        shell = Dedicated(parse_url(cluster.url))
        for line in (b"MULTI", b"SELECT 1", b"EXEC"):
            shell.say(*line.split())
        cluster.client.set("k", "zero")
        one.set("k", "one")
        cluster.kill(leader)
        assert (one.incr("n"), one.get("k"), cluster.client.get("k")) == (1, b"one", b"zero")
        assert asyncio.run(read_async(cluster.url)) == b"one"
        shell.close()  # the next command connects again
        assert shell.say(b"GET", b"k") == b"one"
        assert CliRunner().invoke(main, ["get", "k", "--db", "1", "--server", cluster.url]).output.strip() == "one"
        one.set("brief", "1", px=50)
        for listener in listeners:
            events = [listener.get_message(timeout=10) for _ in range(4)]
            found = [(event["channel"].partition(b":")[2], event["data"]) for event in events]
            assert found == [(b"set", b"k"), (b"incrby", b"n"), (b"set", b"brief"), (b"expired", b"brief")]
            listener.close()
        assert one.move("n", 2)
        assert one.flushdb()
        assert (one.dbsize(), cluster.client.dbsize()) == (0, 1)
        statistics = followers[0].info("stats")
        assert min(statistics["total_net_input_bytes"], statistics["total_net_output_bytes"]) > 0
        for connection in (shell, *followers):
            connection.close()


@pytest.mark.parametrize(("letters", "valid"), [("E$x", True), ("Ez?", False)])
def test_the_setting_takes_the_letters_of_redis(tmp_path, letters, valid):
    """`$` is one of them, although no name may contain it."""
    path = tmp_path / "raftkv.toml"
    lines = [
        'name = "n1"',
        'data_dir = "data"',
        'cluster = {n1 = "127.0.0.1:8001"}',
        f'notify_keyspace_events = "{letters}"',
    ]
    path.write_text("\n".join([*lines, 'client = "127.0.0.1:7001"', 'peer = "127.0.0.1:8001"']))
    result = CliRunner().invoke(main, ["config", "check", "--config", str(path)])
    assert (result.exit_code == 0, "Invalid event class" in result.output) == (valid, not valid), result.output
