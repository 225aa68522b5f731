"""Servers create a cluster only on `raftkv bootstrap`, and only once."""

import json
import shutil
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

from raftkv import Node
from raftkv.net.loopback import HOST
from raftkv.server.startup import existing_cluster
from raftkv_cli.main import main
from tests.embedded.sites import SECRET, eventually, serves, site_at
from tests.ports import free_base
from tests.tls.certificates import settings_for, write_certificates


def run(*words):
    return CliRunner().invoke(main, [str(word) for word in words])


def start_waiting(node, pool):
    """Start a node whose `start` returns only once it has joined or created its cluster."""
    started = pool.submit(node.start)
    eventually(lambda: node._run and node._run._server.awaits_initial_members)
    return started


class Deployment:
    """Two nodes from `raftkv init`, in this process."""

    def __init__(self, root, stack):
        self.root, self._stack, base = root, stack, free_base()
        self._pool = stack.enter_context(ThreadPoolExecutor())
        nodes = f"n1={HOST}:{base}", f"n2={HOST}:{base + 1}"
        assert "raftkv bootstrap" in run("init", root, "--node", *nodes, "--backup-to", root / "backups").output

    def start(self, *names):
        nodes = [Node(config=self.root / name / "raftkv.toml", election_timeout_ms=200) for name in names]
        for node in nodes:
            self._stack.callback(node.close)
            self._pool.submit(node.start)
        return nodes

    def bootstrap(self, *options):
        return run("bootstrap", "--config", self.root / "operator.toml", *options)

    def create_cluster(self):
        nodes = self.start("n1", "n2")
        assert self.bootstrap().stdout.startswith("created")
        eventually(lambda: all(map(serves, nodes)))
        return nodes

    def wipe(self, nodes):
        for node in nodes:
            node.close()
            shutil.rmtree(self.root / node.name / "data")


@pytest.fixture
def deployment(tmp_path, own_logging):
    with ExitStack() as stack:
        yield Deployment(tmp_path, stack)


@pytest.fixture
def site(tmp_path, own_logging):
    (tmp_path / "secret").write_bytes(SECRET)
    with ThreadPoolExecutor() as pool, site_at(tmp_path) as made:
        made.pool = pool
        yield made


@pytest.mark.long
def test_a_second_run_changes_nothing_and_after_a_total_loss_needs_again(deployment):
    nodes = deployment.create_cluster()
    assert (deployment.bootstrap().exit_code, (deployment.root / "unfounded").exists()) == (0, False)
    deployment.wipe(nodes)
    nodes = deployment.start("n1", "n2")
    refused = deployment.bootstrap()
    assert (refused.exit_code, "unfounded is missing" in refused.stderr) == (1, True)
    assert not list(deployment.root.glob("n*/data/identity*"))
    assert deployment.bootstrap("--again").exit_code == 0
    eventually(lambda: all(map(serves, nodes)))


@pytest.mark.long
def test_a_backup_shows_that_the_cluster_was_created_before(deployment):
    (deployment.root / "backups" / "raftkv-log-01234567-89abcdef").mkdir(parents=True)
    deployment.start("n1", "n2")
    refused = deployment.bootstrap()
    assert (refused.exit_code, "holds a backup" in refused.stderr) == (1, True)
    assert (deployment.root / "unfounded").exists()


@pytest.mark.long
def test_no_node_is_released_while_one_is_down_or_has_data(deployment):
    one, two = deployment.create_cluster()
    one.close()
    deployment.wipe([two])
    deployment.start("n2")
    silent = deployment.bootstrap("--again", "--timeout", 1)
    assert (silent.exit_code, "not all nodes have answered" in silent.stderr) == (1, True)
    assert not list(deployment.root.glob("n2/data/identity*"))
    deployment.start("n1")
    eventually(lambda: list(deployment.root.glob("n2/data/identity*")))
    leaderless = deployment.bootstrap("--again", "--timeout", 1)
    assert (leaderless.exit_code, "n1 has data" in leaderless.stderr) == (1, True)


@pytest.mark.long
def test_only_the_secret_and_the_nodes_own_list_release_it(site):
    node = site.node(initial_cluster_state="existing")
    started = start_waiting(node, site.pool)
    assert "raftkv bootstrap" in node._run._server.check_ready().reason
    own, secret = f"n1={site.peers['n1']}", ("--secret-file", site.root / "secret")
    for options, cause in (
        ((own,), "same cluster secret"),
        ((own.replace("n1", "n2"), *secret), "n1 answers"),
        ((own.replace(HOST, "localhost"), *secret), "other initial members"),
    ):
        refused = run("bootstrap", "--cluster", *options)
        assert (refused.exit_code, cause in refused.stderr, started.done()) == (1, True, False)
    assert run("bootstrap", "--cluster", own, *secret).exit_code == 0
    assert serves(started.result())


@pytest.mark.long
def test_embedded_nodes_with_one_name_and_one_certificate_wait_and_create_a_cluster(site, monkeypatch):
    """The certificate is valid for the name, and for no node's address."""
    look_up, port, hosts = socket.getaddrinfo, free_base(), []

    def service(host, *arguments, **options):
        found = hosts if host == "flags.example" else [host]
        return [place for one in found for place in look_up(one, *arguments, **options)]

    def start(number):
        hosts.append(f"127.0.0.{number}")
        own = {"peer": f"{hosts[-1]}:{port}", "join": f"flags.example:{port}", "voters": 3, **tls}
        return site.node(f"n{number}", **own).start(serving=False)

    monkeypatch.setattr(socket, "getaddrinfo", service)
    tls = settings_for(write_certificates(site.root / "tls", hosts=["flags.example"]))
    words = ["bootstrap", "--join", f"flags.example:{port}", "--secret-file", site.root / "secret"]
    words += [word for name, path in tls.items() for word in (f"--{name.replace('_', '-')}", path)]
    nodes = [start(1), start(2)]
    assert "exactly that many" in run(*words, "--yes").stderr
    nodes.append(start(3))
    unconfirmed = run(*words)
    assert (unconfirmed.exit_code, f"n3 at 127.0.0.3:{port}" in unconfirmed.stderr) == (1, True)
    assert not list(site.root.glob("n*/identity*"))
    assert run(*words, "--yes").stdout.startswith("created")
    eventually(lambda: all(map(serves, nodes)))
    assert run(*words).stdout.startswith("the cluster exists")


@pytest.mark.long
def test_a_node_with_join_refuses_while_its_own_location_may_hold_a_backup(site):
    """The name may list only newcomers, while their cluster runs elsewhere."""
    backups, peers = site.root / "backups", {name: site.peers[name] for name in ("n1", "n2", "n3")}
    join, secret = ",".join(map(str, peers.values())), ("--secret-file", site.root / "secret")
    backups.mkdir()
    nodes = [site.node(name, join=join, voters=3, backup_to=backups).start(serving=False) for name in peers]
    (backups / "raftkv-log-01234567-89abcdef").mkdir()
    for options in ("--join", join), ("--cluster", ",".join(f"{name}={peer}" for name, peer in peers.items())):
        refused = run("bootstrap", *options, *secret)
        assert (refused.exit_code, "holds a backup, so" in refused.stderr) == (1, True)
    shutil.rmtree(backups)
    backups.symlink_to(backups)
    refused = run("bootstrap", "--join", join, *secret)
    assert (refused.exit_code, "n1 cannot check" in refused.stderr) == (1, True)
    assert not list(site.root.glob("n*/identity*"))
    backups.unlink()
    (backups / "raftkv-log-01234567-89abcdef").mkdir(parents=True)
    assert run("bootstrap", "--join", join, *secret, "--again").stdout.startswith("created")
    eventually(lambda: all(map(serves, nodes)))


def test_a_silent_backup_location_refuses_the_bootstrap_and_lets_the_node_close(site, monkeypatch, request):
    answered, peers = threading.Event(), {name: site.peers[name] for name in ("n1", "n2", "n3")}
    request.addfinalizer(answered.set)
    monkeypatch.setattr(existing_cluster, "has_backups", lambda location: answered.wait())
    monkeypatch.setattr(existing_cluster, "_LISTING_SECONDS", 0.1)
    join = ",".join(map(str, peers.values()))
    nodes = [site.node(name, join=join, voters=3, backup_to=site.root / "b").start(serving=False) for name in peers]
    refused = run("bootstrap", "--join", join, "--secret-file", site.root / "secret")
    assert (refused.exit_code, "holds no backup: no answer within 0.1 s" in refused.stderr) == (1, True)
    nodes[0].close()


@pytest.mark.parametrize(
    ("options", "state"),
    [
        ("--cluster n1=10.0.0.1:1,n2=10.0.0.2:1", "existing"),
        ("--cluster n1=10.0.0.1:1,n2=10.0.0.2:1 --initial-cluster-state new", "new"),
        ("--cluster n1=10.0.0.1:1", "new"),
        ("--cluster n1=127.0.0.1:1,n2=localhost:2", "new"),
    ],
)
def test_only_several_servers_at_network_addresses_wait_by_default(options, state):
    rows = json.loads(run("config", "show", "--json", *options.split()).stdout)
    assert [row["value"] for row in rows if row["setting"] == "initial_cluster_state"] == [state]
