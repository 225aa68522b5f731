"""Users on real nodes: clients, the command line, restarts, and the offline reset."""

import asyncio
import shutil
import socket

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.client.direct import DirectConnection
from raftkv.client.url import parse_url
from raftkv.errors import ReplyError
from raftkv.net.loopback import HOST, Ports
from raftkv.testing import Cluster
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from raftkv_cli.shell.history import is_secret

PASSWORD = "p@ss/wörd"


def refusal(call):
    """Return the code of the error that `call` gets."""
    with pytest.raises(ReplyError) as caught:
        call()
    return caught.value.code


def test_clients_keep_passwords_to_themselves():
    """Arguments override the URL, and neither a repr nor the shell's history shows a password."""
    settings = parse_url("raftkv://a:b@host", password="hunter2")
    assert (settings.username, settings.password, "hunter2" in repr(settings)) == ("a", "hunter2", False)
    assert all(is_secret(line.split()) for line in (b"3 auth x", b"acl setuser u >x", b"hello 2 auth u x"))
    assert not is_secret(b"get auth".split())


@pytest.mark.long
def test_every_kind_of_client_logs_in(tmp_path):
    """A user who may only read and write some keys works on any node at once, with every client and the CLI."""
    with Cluster(password=PASSWORD) as cluster:
        url, address = cluster.nodes[0].url, str(parse_url(cluster.nodes[1].url).addresses[0])
        rules = ["on", ">pw", "~app:*", "&app:*", "+@read", "+@write", "+@pubsub"]
        cluster.nodes[2].client.execute("ACL", "SETUSER", "app", *rules)  # the node's own client needs no login
        with raftkv.connect(url) as anonymous, raftkv.connect(url, username="app", password="pw") as app:
            assert refusal(lambda: anonymous.get("app:a")) == "NOAUTH"
            assert (app.incr("app:a"), refusal(lambda: app.incr("b")), app.incr("app:a")) == (1, "NOPERM", 2)
            assert app.execute("INCR", "app:a") == 3
            with raftkv.Lock(app, "app:lock"), app.subscribe("app:news"):
                assert app.publish("app:news", "x") == 1

        async def read():
            async with raftkv.connect_async(url, password=PASSWORD) as client:
                return await client.get("app:a")

        assert asyncio.run(read()) == cluster.client.get("app:a") == b"3"
        (tmp_path / "password").write_text(PASSWORD + "\r\n", encoding="utf-16")
        get = ["get", "app:a", "--server", address]
        assert "--password-file" in CliRunner().invoke(main, get).output
        assert CliRunner().invoke(main, [*get, "--password-file", str(tmp_path / "password")]).output == "3"
        assert CliRunner().invoke(main, get, env={"RAFTKV_USER": "app", "RAFTKV_PASSWORD": "pw"}).output == "3"
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=30) as raw:
            raw.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1000000\r\n")
            assert b"unauthenticated" in raw.recv(200)


@pytest.mark.long
def test_users_outlive_the_state_until_an_offline_reset(tmp_path):
    """A node without its state or its password setting stays closed, and the reset lets the operator back in."""
    ports = Ports.free(1)
    address, data = f"{HOST}:{ports.client[0]}", tmp_path / "data"

    def node(**settings):
        return raftkv.Node(data, client=address, peer=f"{HOST}:{ports.peer[0]}", **settings)

    with node() as first:
        first.client.execute("ACL", "SETUSER", "default", ">forgotten")
        first.client.set("a", 1)
    assert not any(b"forgotten" in path.read_bytes() for path in data.rglob("*") if path.is_file())
    shutil.rmtree(data / "state")
    with node(), DirectConnection(address) as connection:
        assert refusal(lambda: connection.call("GET", "a")) == "NOAUTH"
        assert CliRunner().invoke(main, ["users", "reset", "--data-dir", str(data)]).exit_code == 1
    assert CliRunner().invoke(main, ["users", "reset", "--data-dir", str(data)]).exit_code == 0
    with node(password="new") as last, DirectConnection(address) as connection:
        wait_until(
            "the reset", lambda: len(last.client.execute("ACL", "GETUSER", "default")[b"passwords"]) == 1 or None, 30
        )
        assert refusal(lambda: connection.call("AUTH", "forgotten")) == "WRONGPASS"
        assert connection.pipeline([("AUTH", "new"), ("GET", "a")]) == [b"OK", b"1"]
