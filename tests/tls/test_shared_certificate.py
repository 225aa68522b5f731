"""One certificate for the name of a cluster serves the nodes that a client or a command reaches by their addresses."""

import asyncio
import copy

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.client.url import parse_url
from raftkv.errors import InvalidSettings, Unavailable
from raftkv.net.loopback import HOST, Ports
from raftkv.net.resolver import RESOLVER
from raftkv_cli.main import main
from tests.tls.certificates import settings_for, write_certificates
from tests.tls.nodes import node_on
from tests.waiting import wait_until


def names_for(url, host):
    return copy.copy(parse_url(url).tls).names_for(host)


def test_a_host_that_the_user_named_needs_its_own_certificate():
    assert names_for("raftkvs://a,b", "a") == ["a"]


def test_only_host_names_stand_for_the_cluster():
    assert names_for("raftkvs://a,10.0.0.1", "10.0.0.2") == ["10.0.0.2", "a"]
    assert names_for("raftkvs://a?tls_names=", "10.0.0.2") == ["10.0.0.2"]


def test_a_name_that_leads_to_the_node_is_tried_first(monkeypatch):
    monkeypatch.setattr(RESOLVER, "_known", {"b": ["10.0.0.2"]})
    assert names_for("raftkvs://a,b", "10.0.0.2") == ["b", "10.0.0.2", "a"]


@pytest.mark.parametrize(("given", "names"), [("a:1", ("a",)), ("10.0.0.1:1", ()), ("a:1?tls_names=b,c", ("b", "c"))])
def test_a_command_keeps_the_given_names_and_adds_no_discovered_one(given, names):
    assert Admin(f"raftkvs://{given}").at("found:1").at("10.0.0.2:1").settings.tls.names == names


def test_names_need_tls():
    with pytest.raises(InvalidSettings, match="raftkvs://"):
        parse_url("raftkv://a?tls_names=b")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Provide the ports and the certificates of three nodes, whose certificate covers only localhost."""
    directory, ports = tmp_path_factory.mktemp("shared"), Ports.free(3)
    certs = write_certificates(directory / "certs", hosts=["localhost"])
    (certs / "secret").write_text("s" * 32)
    (certs / "secret").chmod(0o600)
    credentials = {"secret_file": certs / "secret", **settings_for(certs)}
    settings = {"join": f"localhost:{ports.peer[0]}", "voters": 3, **credentials}
    nodes = [node_on(ports, number, directory / f"n{number}", **settings) for number in range(3)]
    files = "".join(f"{name} = '{path}'\n" for name, path in credentials.items())
    members = "".join(f"n{number} = '{HOST}:{port}'\n" for number, port in enumerate(ports.peer))
    (certs / "operator.toml").write_text(f"server = 'localhost:{ports.client[0]}'\n{files}[cluster]\n{members}")
    try:
        for node in nodes:
            node.start(serving=False)
        result = run(certs, "bootstrap", "--again")
        assert result.exit_code == 0, result.output
        wait_until("all voters", lambda: run(certs, "health").stdout.startswith("healthy"))
        yield ports, certs
    finally:
        for node in nodes:
            node.close()


def run(certs, *words, **variables):
    return CliRunner().invoke(main, [*words, "--config", str(certs / "operator.toml")], env=variables)


def get(url, ca):
    with raftkv.connect(url, tls_ca=ca) as client:
        return client.get("k")


def get_async(url, ca):
    async def call():
        async with raftkv.connect_async(url, tls_ca=ca) as client:
            return await client.get("k")

    return asyncio.run(call())


@pytest.mark.long
@pytest.mark.parametrize("get", [get, get_async])
def test_a_certificate_must_be_trusted_and_cover_the_address_or_a_given_name(cluster, get, tmp_path):
    ports, certs = cluster
    url = f"raftkvs://{HOST}:{ports.client[1]}?tls_names="
    assert get(f"{url}other.example,localhost", certs / "ca.crt") is None
    with pytest.raises(Unavailable, match=f"not valid for '{HOST}'"):
        get(f"{url}other.example&timeout=0.5", certs / "ca.crt")
    with pytest.raises(Unavailable, match="certificate verify failed"):
        get(f"{url}localhost&timeout=0.5", write_certificates(tmp_path) / "ca.crt")


@pytest.mark.long
def test_a_client_that_knows_one_name_reaches_every_node(cluster):
    ports, certs = cluster
    with raftkv.connect(f"raftkvs://localhost:{ports.client[0]}", tls_ca=certs / "ca.crt") as client:
        client.set("written", "1")

        def reached():
            assert client.spreading("round-robin").get("written") == b"1"
            health = client._pool.core.topology._health_by_node
            return {one.port for one in health if one.host == HOST and health[one].latency_s}

        wait_until("a reply from each address", lambda: reached() == set(ports.client))


@pytest.mark.long
def test_commands_reach_single_nodes_on_both_ports(cluster):
    _, certs = cluster
    assert "not examined" not in run(certs, "doctor").output
    for words in ("config set quota_bytes 16GB", "config get", "autopilot pause"):
        result = run(certs, *words.split())
        assert (result.exit_code, "certificate" in result.output) == (0, False), result.output
    assert "has the leader" in run(certs, "recover", "--show").output


@pytest.mark.long
def test_the_peer_ports_refuse_a_certificate_for_a_name_that_was_not_given(cluster):
    result = run(cluster[1], "config", "get", "--timeout", "0.5", RAFTKV_SERVER="other.example")
    assert (result.exit_code != 0, f"not valid for '{HOST}'" in result.output) == (True, True)
