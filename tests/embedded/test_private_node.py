"""A node that was given no addresses serves only its own account, on a Unix socket, and lets no stranger join."""

import asyncio
import errno
import multiprocessing
import operator
import socket
import stat
import subprocess
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

import pytest
import redis
from click.testing import CliRunner

import raftkv
from raftkv.client.url import parse_url
from raftkv.embedded import run
from raftkv.embedded.node import _DefaultAddress
from raftkv.fs import FileSystem
from raftkv.server.clients import client_socket
from raftkv.testing import Cluster
from raftkv_cli.main import main
from tests.embedded.sites import site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def bare(site, directory, **settings):
    """A node whose default peer address is that of n1."""
    return raftkv.Node(directory, peer=_DefaultAddress(site.peers["n1"]), **settings)


def socket_of(node):
    return Path(parse_url(node.url).addresses[0].host)


def get(url, key):
    with raftkv.connect(url) as client:
        return client.get(key)


def command(*words):
    result = CliRunner().invoke(main, [str(word) for word in words])
    assert result.exit_code == 0, result.output
    return result.output


def join(site, **settings):
    return site.node("n2", data_dir=None, secret=None, join=site.peers["n1"], standby=True, **settings).start()


def test_the_socket_is_private_in_an_open_directory_and_goes_with_the_node(site):
    (directory := site.root / "a, b@c?%41" / ("deep" * 30)).mkdir(0o755, parents=True)
    with bare(site, directory) as node:
        node.client.set("key", "value")
        assert get(node.url, "key") == b"value"
        assert stat.S_IMODE(socket_of(node).parent.stat().st_mode) == 0o700
        assert [one.name for one in node.status().report.listeners] == ["socket"]
    assert not socket_of(node).parent.exists()
    with pytest.raises(raftkv.Unavailable, match="no node listens there"):
        raftkv.connect(node.url, timeout=0.05).get("key")


@pytest.mark.parametrize(
    "settings", [{"password": "a password"}, {"sentinel": "127.0.0.1:26379"}, {"advertise_client": "127.0.0.1:7009"}]
)
def test_a_setting_for_the_client_port_keeps_that_port(tmp_path, settings):
    assert raftkv.Node(tmp_path, **settings).url == "raftkv://127.0.0.1:7001?discover=no"


@pytest.mark.long
@pytest.mark.parametrize(("name", "shared"), [("data", False), ("data", True), (None, False)])
def test_other_processes_reach_it_across_a_restart(site, name, shared):
    node = bare(site, name and site.root / name, shared=shared)
    url, items = node.url, raftkv.ReplicatedDict(node, "items")

    async def read():
        async with raftkv.connect_async(url) as client:
            return await client.hlen("items")

    for number in range(2):
        with node, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(operator.setitem, items, "key", number).result()
            assert (node.url, items["key"], asyncio.run(read())) == (url, number, 1)
    assert not socket_of(node).parent.exists()


@pytest.mark.long
def test_the_url_of_a_shared_node_reaches_a_host_that_has_a_port(site):
    with site.node(data_dir=site.root / "data", secret=None, shared=True) as host:
        host.client.set("key", "value")
        with bare(site, site.root / "data", shared=True) as attached, raftkv.connect(attached.url) as client:
            assert not socket_of(attached).exists()
            assert client.get("key") == b"value"
            assert command("get", "key", "--server", site.root / "data") == "value"
            host.close()
            assert client.get("key") == b"value"


def test_another_account_learns_how_to_reach_the_node(site, monkeypatch):
    def refuse(path):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr("raftkv.net.unix.connect_unix", refuse)
    with pytest.raises(raftkv.Unavailable, match='client="HOST:PORT"'):
        raftkv.connect(bare(site, site.root / "data").url, timeout=0.05).get("key")


@pytest.mark.long
def test_a_status_shows_no_address_for_a_member_without_a_port(site):
    members = {name: site.peers[name] for name in ("n1", "n2")}
    first, second = (raftkv.Node(site.root / name, name=name, cluster=members) for name in members)
    with closing(first.start(serving=False)), second:
        assert "127.0.0.1:0" not in command("status", "--server", second.url)


def test_a_workers_child_has_the_url_of_the_ephemeral_node_that_it_borrows(site, monkeypatch):
    with bare(site, None) as node:
        url = node.url
        monkeypatch.setitem(run.borrowed, "n1", node._run.connect)
        with bare(site, None) as in_child:
            assert in_child.url == url


@pytest.mark.long
def test_what_a_killed_node_has_left_is_replaced(site):
    node = bare(site, site.root / "data")
    socket_of(node).parent.mkdir(0o755, parents=True)
    with socket.socket(socket.AF_UNIX) as stale, client_socket.unix_address(socket_of(node)) as address:
        stale.bind(address)
    with node:
        assert get(node.url, "key") is None
        assert stat.S_IMODE(socket_of(node).parent.stat().st_mode) == 0o700


@pytest.mark.long
def test_a_file_system_without_sockets_has_the_same_url(site, monkeypatch):
    unix_address = client_socket.unix_address

    def refusing(path):
        if path.is_relative_to(site.root):
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")
        return unix_address(path)

    monkeypatch.setattr(client_socket, "unix_address", refusing)
    with bare(site, site.root / "data") as node:
        node.client.set("key", "value")
        assert get(node.url, "key") == b"value"
        elsewhere = Path(socket_of(node).read_text())
    assert not elsewhere.parent.exists()
    assert not socket_of(node).parent.exists()


def test_a_temporary_folder_that_is_not_the_nodes_own_is_refused(site):
    node = bare(site, None)
    socket_of(node).parent.symlink_to(site.root)
    try:
        with pytest.raises(raftkv.errors.StorageError, match=r"Delete .* client=None"):
            node.start()
    finally:
        socket_of(node).parent.unlink()


@pytest.mark.long
def test_the_command_line_takes_the_directory_or_the_url(site, monkeypatch):
    monkeypatch.chdir(site.root)
    with bare(site, "data") as node:
        command("set", "key", "value", "--server", "data", "--db", "1")
        for server in (node.url, site.root / "data", "./data", socket_of(node)):
            assert command("get", "key", "--server", server, "--db", "1") == "value"
        assert str(socket_of(node)) in command("member", "list", "--server", "data", "--json")
        assert "ok       ports" in command("doctor", "--server", "data")
        command("backup", "create", "backups", "--server", "data")
        command("history", "purge", "--yes", "--server", "data")


@pytest.mark.long
def test_a_file_has_a_url_that_names_the_socket(site):
    with bare(site, site.root / "data") as node:
        files = FileSystem(node)
        files.pipe("/file", b"text")
        url = files.unstrip_protocol("/file")
        assert FileSystem(**FileSystem._get_kwargs_from_urls(url)).cat(url) == b"text"


@pytest.mark.long
def test_redirecting_a_directory_moves_the_clients_of_its_socket(site):
    client = raftkv.connect(bare(site, site.root / "data").url)
    with Cluster(1) as cluster:
        cluster.redirect(site.root / "data")
        client.set("key", "value")
        assert cluster.client.get("key") == b"value"


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"cluster_name": "shop"}, {"client": None, "password": "a password"}])
def test_a_node_without_a_peer_address_lets_no_node_join(site, settings):
    with bare(site, site.root / "data", **settings) as node:
        reason = r"peer=.*initial_cluster_state=" if "cluster_name" in settings else "cannot reach"
        with pytest.raises(raftkv.Unavailable, match=reason):
            join(site, password=settings.get("password"), timeout=1)
        assert len(node.status().nodes) == 1


@pytest.mark.long
def test_a_node_with_a_password_and_no_secret_lets_only_those_join_that_know_it(site):
    site.node(secret=None, password="a password").start().client.set("key", "value")
    for password in (None, "another password"):
        with pytest.raises(raftkv.Unavailable, match="same password"):
            join(site, password=password, timeout=1)
    assert join(site, password="a password").client.reading("local").get("key") == b"value"


@pytest.mark.long
def test_a_node_without_the_password_gets_no_data_in_the_place_of_a_member(site):
    members = {name: site.peers[name] for name in ("n1", "n2")}
    first = site.node(secret=None, cluster=members, password="a password").start(serving=False)
    second = site.node("n2", secret=None, cluster=members, password="a password").start()
    first.client.set("key", "value")
    second.close()
    with pytest.raises(raftkv.Unavailable, match="same password"):
        site.node("n2", secret=None, cluster=members, timeout=1).start()
    assert second.start().client.get("key") == b"value"


@pytest.mark.long
def test_nodes_with_a_second_secret_may_differ_in_their_passwords(site):
    settings = {"secret": None, "second_secret": b"s" * 16, "cluster": {n: site.peers[n] for n in ("n1", "n2")}}
    first = site.node(password="a password", **settings).start(serving=False)
    site.node("n2", **settings).start().client.set("key", "value")
    assert first.client.get("key") == b"value"


def test_redis_py_parses_the_addresses_of_clients_without_a_port(site):
    with bare(site, site.root / "my data=1] x") as node, redis.Redis(unix_socket_path=str(socket_of(node))) as client:
        shown, own = quote(str(socket_of(node))), client.client_info()
        assert (own["addr"], own["laddr"], own["flags"]) == (f"{shown}:0", f"{shown}:0", "U")
        assert client.config_get("unixsocket") == {"unixsocket": str(socket_of(node))}
        with client.monitor() as monitor:
            client.set("a", "1")
            node.client.set("b", "2")
            seen = (monitor.next_command() for _ in range(20))
            writers = (line["client_port"] for line in seen if line["command"].endswith(("a 1", "b 2")))
            assert (next(writers), next(writers)) == (shown, "in-process")


def test_git_leaves_out_the_directory_of_a_new_node(tmp_path, own_logging):
    (tmp_path / "app.py").touch()
    with raftkv.Node(tmp_path / "data") as node:
        node.client.set("secret", "value")
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    added = subprocess.check_output(["git", "add", "--all", "--dry-run"], cwd=tmp_path, text=True)
    assert added == "add 'app.py'\n"
