"""The clients and the command line speak TLS, judged by a real Redis that requires client certificates."""

import asyncio
import shutil

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.servers import at_node
from raftkv.client.url import parse_url
from raftkv.errors import InvalidSettings, Unavailable
from raftkv.net.loopback import Ports
from raftkv_cli.main import main
from tests.kv.redis_server import RedisServer
from tests.tls.certificates import settings_for, write_certificates


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    return write_certificates(tmp_path_factory.mktemp("certs") / "a b&c@d")


@pytest.fixture(scope="module")
def port(certs, tmp_path_factory):
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    number = Ports.free(1).client[0]
    files = {"ca-cert": "ca.crt", "cert": "node.crt", "key": "node.key"}
    options = [word for kind, name in files.items() for word in (f"--tls-{kind}-file", str(certs / name))]
    server = RedisServer(tmp_path_factory.mktemp("redis"), "--bind", "127.0.0.1", "--tls-port", str(number), *options)
    yield number
    server.close()


@pytest.mark.long
def test_both_clients_move_large_values_on_one_connection(certs, port):
    """Partial writes and session tickets neither corrupt a value nor make the pool reconnect."""
    url, value = f"rediss://127.0.0.1:{port}", bytes(range(256)) * 40_000
    with raftkv.connect(url, **settings_for(certs, "client")) as client:
        first = client.execute("CLIENT", "ID")
        client.set("large", value)
        assert client.get("large") == value
        assert client.execute("CLIENT", "ID") == first

    async def run():
        async with raftkv.connect_async(url, **settings_for(certs, "client")) as client:
            await client.set("large", value[::-1])
            return await client.get("large")

    assert asyncio.run(run()) == value[::-1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("host", "given", "reason"),
    [
        ("127.0.0.1", (), "certificate verify failed"),
        ("localhost", ("tls_ca", "tls_cert", "tls_key"), "not valid for 'localhost'"),
    ],
)
def test_a_failed_verification_is_explained(certs, port, host, given, reason):
    """An unknown CA and a wrong host name are refused by both clients, with the reason."""
    url, files = f"raftkvs://{host}:{port}?timeout=0.3", settings_for(certs, "client")
    arguments = {name: files[name] for name in given}
    with raftkv.connect(url, **arguments) as client, pytest.raises(Unavailable, match=reason):
        client.get("k")

    async def run():
        async with raftkv.connect_async(url, **arguments) as client:
            await client.get("k")

    with pytest.raises(Unavailable, match=reason):
        asyncio.run(run())


@pytest.mark.long
def test_the_command_line_takes_options_variables_and_a_settings_file(certs, port, tmp_path):
    """Each source of TLS settings turns TLS on for a plain list of addresses."""
    files, server = settings_for(certs, "client"), ["--server", f"127.0.0.1:{port}"]
    options = [word for name, path in files.items() for word in ("--" + name.replace("_", "-"), str(path))]
    assert CliRunner().invoke(main, ["set", "k", "v", *server, *options]).exit_code == 0
    variables = {f"RAFTKV_{name.upper()}": str(path) for name, path in files.items()}
    assert CliRunner().invoke(main, ["shell", *server, "GET", "k"], env=variables).output.strip('"\n') == "v"
    (tmp_path / "c.toml").write_text("".join(f"{name} = '{path}'\n" for name, path in files.items()))
    assert CliRunner().invoke(main, ["get", "k", *server, "--config", str(tmp_path / "c.toml")]).output == "v"
    missing = CliRunner().invoke(main, ["get", "k", *server, "--tls-ca", str(tmp_path / "none")])
    assert (missing.exit_code, "--tls-ca" in missing.output) == (2, True)


def test_asking_one_node_keeps_credentials_and_options():
    """Commands that turn to the leader connect to it as they did to the first node."""
    assert at_node("rediss://u:p@a:1,b:2/0?tls_ca=/x/y", "c:3") == "rediss://u:p@c:3/0?tls_ca=/x/y"
    assert at_node("a:1,b:2", "c:3") == "c:3"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_may_be_saved_by_any_editor(certs, port, tmp_path, encoding):
    """A BOM, UTF-16 and CRLF make no difference, and redis-py's option names work."""
    for name in ("ca.crt", "client.crt", "client.key"):
        (tmp_path / name).write_text((certs / name).read_text(), encoding, newline="\r\n")
    options = f"ssl_ca_certs={tmp_path}/ca.crt&ssl_certfile={tmp_path}/client.crt&ssl_keyfile={tmp_path}/client.key"
    with raftkv.connect(f"rediss://127.0.0.1:{port}?{options}") as client:
        assert client.execute("ECHO", "hello") == b"hello"


@pytest.mark.parametrize(
    ("scheme", "files", "reason"),
    [
        ("raftkv", {"tls_ca": "ca.crt"}, "raftkvs://"),
        ("raftkvs", {"tls_ca": "none"}, "cannot be read"),
        ("raftkvs", {"tls_ca": "ca.key"}, "PEM"),
        ("raftkvs", {"tls_ca": "ca.crt", "tls_key": "client.key"}, "without tls_cert"),
        ("raftkvs", {"tls_ca": "ca.crt", "tls_cert": "client.crt"}, "tls_key is not given"),
        ("raftkvs", {"tls_ca": "ca.crt", "tls_cert": "client.crt", "tls_key": "node.key"}, "not the key of"),
    ],
)
def test_unusable_settings_are_refused_before_connecting(certs, scheme, files, reason):
    """In particular, TLS files with a plain URL never lead to an unencrypted connection."""
    with pytest.raises(InvalidSettings, match=reason):
        parse_url(f"{scheme}://h", **{name: certs / file for name, file in files.items()})


def test_a_client_follows_changes_of_its_files(certs, port, tmp_path):
    """A damaged bundle leaves the previous one in use, and a new bundle applies to the next connection."""
    ca = write_certificates(tmp_path / "other") / "ca.crt"
    files = settings_for(certs, "client") | {"tls_ca": ca}
    with raftkv.connect(f"raftkvs://127.0.0.1:{port}", **files) as client:
        ca.write_text("damaged")
        with pytest.raises(Unavailable, match="certificate verify failed"):
            client.within(0.2).get("k")
        ca.write_text((certs / "ca.crt").read_text())
        assert client.execute("ECHO", "hello") == b"hello"
