"""A client that is given a node's peer port is sent to the client port, and never takes the mistake for an outage."""

import pytest
import redis
from click.testing import CliRunner

import raftkv
from raftkv.net.loopback import HOST
from raftkv_cli.main import main
from tests.ports import free_base

pytestmark = [pytest.mark.harmless, pytest.mark.long]


def run(words, servers):
    command, *rest = words.split(" -- ")
    return CliRunner().invoke(main, [*command.split(), "--server", servers, *rest])


def peer_of(cluster):
    return cluster.nodes.spec("n1").peer


@pytest.mark.parametrize(
    "words",
    [
        "get a --timeout 3600",
        "set a 1 --db 3 --timeout 3600",
        "shell --timeout 3600 -- ping",
        "status",
        "autopilot pause",
    ],
)
def test_a_command_names_the_client_port_without_waiting_for_its_timeout(cluster, words):
    result = run(words, peer_of(cluster))
    assert result.exit_code == 1
    assert cluster.address("n1") in result.stderr
    assert "timed out" not in result.stderr
    assert "raftkv status" not in result.stderr


@pytest.mark.parametrize("words", ["set a 1", "status"])
def test_a_command_passes_over_a_peer_port_in_a_list(cluster, words):
    assert run(words, f"{peer_of(cluster)},{cluster.address('n2')}").exit_code == 0


def test_a_client_keeps_waiting_for_a_stopped_node_beside_a_peer_port(cluster):
    url = f"raftkv://{peer_of(cluster)},{HOST}:{free_base()}"
    with raftkv.connect(url, timeout=2) as client, pytest.raises(raftkv.Unavailable, match="timed out"):
        client.get("a")


def test_a_redis_client_gets_an_error_reply(cluster):
    with redis.Redis.from_url(f"redis://{peer_of(cluster)}") as client, pytest.raises(redis.ResponseError) as caught:
        client.ping()
    assert str(caught.value).startswith("WRONGPORT ")
    assert cluster.address("n1") in str(caught.value)


def test_a_node_without_a_client_port_says_so():
    peer = f"{HOST}:{free_base()}"
    with raftkv.Node(None, client=None, peer=peer):
        assert "has no client port" in run("get a --timeout 3600", peer).stderr
