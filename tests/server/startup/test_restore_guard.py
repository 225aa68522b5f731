"""A restored node asks its peers, and never serves beside a cluster that it can reach."""

import os
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from structlog.testing import capture_logs

from raftkv.codec.handshake import RestorePhase
from raftkv.codec.origin import Origin
from raftkv.errors import InvalidSettings
from raftkv.net.loopback import HOST, Ports
from raftkv.server import server
from raftkv.server.startup import restore_guard
from raftkv.server.startup.preflight import check_ownership
from raftkv.server.startup.restore_guard import RestoreGuard
from raftkv.storage.identity import Identity
from raftkv.storage.restore_marks import REFUSED_PATH, RESTORED_PATH
from raftkv_cli.main import main
from tests.backup.restored_nodes import address, run
from tests.codec.samples import hello
from tests.embedded.sites import eventually, serves, site_at

ASKING, SERVING = RestorePhase.ASKING, RestorePhase.SERVING
OWN = Identity(b"new", "c", "n2", 9, 0, (), epoch=5, root=b"old", spares_leader=True)


def peer(name="n1", **changes):
    old = {"cluster_id": b"old", "first_cluster_id": b"old", "origin": Origin(b"f", (1, 2, 3)), "has_leader": False}
    return replace(hello(name), **{**old, "incarnation": int(name[1]), "machine_version": 4, **changes})


def test_which_peers_keep_a_restored_node_from_serving():
    """Each row has the node, its phase, the peers that it has found, and whether it refuses."""
    replacing, copy = replace(OWN, spares_leader=False), replace(OWN, epoch=0, root=b"")
    unrelated = peer(cluster_id=b"x", first_cluster_id=b"x", has_leader=True)
    for own, phase, peers, refuses in [
        (OWN, ASKING, [peer()], False),
        (OWN, ASKING, [peer(origin=Origin(), has_leader=None), peer("n3", origin=Origin())], False),
        (OWN, ASKING, [peer(), peer("n3")], True),
        (OWN, ASKING, [peer(origin=Origin(b"f", (1, 2, 3, 4, 5), 3)), peer("n3")], True),
        (OWN, ASKING, [peer(origin=Origin(b"f", (1, 2, 3, 4, 5), 3))], False),
        (OWN, SERVING, [peer(has_leader=True)], True),
        (OWN, SERVING, [peer(cluster_id=b"new", has_leader=True)], False),
        (OWN, ASKING, [peer(cluster_id=b"new", entries=9)], True),
        (OWN, ASKING, [peer(cluster_id=b"new", entries=0), peer("n2", cluster_id=b"new", entries=9)], False),
        (OWN, ASKING, [peer(restore_phase=ASKING)], True),
        (OWN, ASKING, [peer("n3", restore_phase=ASKING)], False),
        (OWN, ASKING, [peer("n3", restore_phase=SERVING)], True),
        (OWN, SERVING, [peer(restore_phase=ASKING)], False),
        (OWN, SERVING, [unrelated], False),
        (replacing, ASKING, [peer(has_leader=True)], False),
        (replacing, ASKING, [peer(restore_phase=SERVING)], True),
        (replacing, ASKING, [unrelated], True),
        (copy, ASKING, [peer(has_leader=True)], False),
        (copy, ASKING, [unrelated], True),
    ]:
        assert bool(restore_guard.conflict_with(own, b"old".hex(), phase, peers)) == refuses, (own, phase, peers)


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def backed_up(site, names=("n1", "n2", "n3")):
    """Start a cluster, back it up, and write once more. Stop its last node, and return the others."""
    members = {name: site.peers[name] for name in names}
    settings = {"cluster": members, "election_timeout_ms": 1000}
    nodes = [site.node(name, client=f"{HOST}:{Ports.free(1).client[0]}", **settings) for name in names]
    for node in nodes:
        node.start(serving=False)
    nodes[0].wait(60)
    nodes[0].client.set("key", "old")
    run("create", site.root / "backup", "--server", address(nodes[0]))
    nodes[0].client.set("key", "new")
    nodes.pop().close()
    eventually(lambda: all(map(serves, nodes)))
    return nodes


def restored(site, name, *options, **settings):
    directory = site.root / "restored" / name
    run("restore", site.root / "backup", "--data-dir", directory, "--name", name, "--peer", site.peers[name], *options)
    return site.node(name, data_dir=directory, **{"cluster": site.peers, **settings})


def starts(node):
    try:
        return node.start()
    except InvalidSettings:
        return None


async def no_answers(guard, addresses):
    return {}


@pytest.mark.simulated
@pytest.mark.parametrize("settings", [{}, {"cluster": None, "listens": True}], ids=["asks", "is dialed"])
def test_a_restored_node_leaves_a_working_cluster_alone(site, settings, monkeypatch):
    """It stays down while that cluster is down too, until the operator decides."""
    monkeypatch.setattr(server, "listen_seconds", lambda settings: 3.0)
    healthy = backed_up(site)
    node = restored(site, "n3", **settings)
    assert not starts(node)
    assert [one.client.get("key") for one in healthy] == [b"new", b"new"]
    for one in healthy:
        one.close()
    assert not starts(node)
    (site.root / "restored" / "n3" / REFUSED_PATH).unlink()
    assert node.start().client.get("key") == b"old"


@pytest.mark.simulated
def test_a_copy_from_before_a_restored_cluster_grew_leaves_it_alone(site, monkeypatch):
    for one in backed_up(site):
        one.close()
    first = restored(site, "n1", cluster=None, listens=True, initial_cluster_state="existing").start()
    first.close()
    shutil.copytree(site.root / "restored" / "n1", site.root / "copy")
    first.start()
    later = [site.node(name, data_dir=None, join=site.peers["n1"]).start() for name in ("n2", "n3")]
    first.client.set("key", "newest")
    first.close()
    monkeypatch.setattr(server, "listen_seconds", lambda settings: 3.0)
    assert not starts(site.node("n1", data_dir=site.root / "copy", cluster=None, listens=True))
    assert [one.client.get("key") for one in later] == [b"newest"] * 2


@pytest.mark.simulated
def test_a_current_directory_starts_although_it_has_a_stale_restore_mark(site):
    """A move in two passes without `--delete` leaves the mark, which the second member's arrival had removed."""
    backed_up(site, ("n1",))
    directory, moved = site.root / "restored" / "n1", site.root / "moved"
    restored(site, "n1", cluster=None).start().close()
    shutil.copytree(directory, moved)
    with site.node("n1", data_dir=directory, grows=True) as first:
        second = site.node("n2", join=site.peers["n1"]).start()
        first.client.set("key", "newest")
        assert second.client.get("key") == b"newest"
    shutil.copytree(directory, moved, dirs_exist_ok=True)
    assert (moved / RESTORED_PATH).exists()
    assert site.node("n1", data_dir=moved, listens=True).start().client.get("key") == b"newest"


STALE_SECRET = b"the secret before the rotation"


def diagnosis(command, node):
    result = CliRunner().invoke(main, [command, "--server", address(node)])
    return result.exit_code, "unconfirmed" in result.output


@pytest.mark.simulated
def test_a_peer_that_refuses_the_secret_is_not_silent(site):
    """The node stays down while its peers are down too, and serves once an empty one accepts its secret."""
    healthy = backed_up(site)
    assert not starts(restored(site, "n3", secret=STALE_SECRET))
    for one in healthy:
        one.close()
    node = site.node("n3", data_dir=site.root / "restored" / "n3", cluster=site.peers)
    assert not starts(node)
    site.node("n1", data_dir=site.root / "empty", cluster=site.peers).start(serving=False)
    assert node.start().client.get("key") == b"old"
    assert not (site.root / "restored" / "n3" / REFUSED_PATH).exists()


@pytest.mark.simulated
def test_health_and_doctor_report_an_unconfirmed_restore(site):
    """Silent peers are a warning, and one that refuses is an error. A second member ends both."""
    backed_up(site, ["n1"])
    node = restored(site, "n1", client=f"{HOST}:{Ports.free(1).client[0]}").start()
    assert diagnosis("health", node) == diagnosis("doctor", node) == (0, True)
    stranger = site.node("n2", secret=STALE_SECRET, cluster={"n2": site.peers["n2"]}).start()
    eventually(lambda: diagnosis("health", node) == diagnosis("doctor", node) == (1, True))
    assert serves(node)
    stranger.close()
    site.node("n3", join=site.peers["n1"]).start()
    assert diagnosis("health", node) == (0, False)


@pytest.mark.long
def test_a_cluster_is_replaced_on_request(site):
    """Its nodes stop, although they have a leader."""
    healthy = backed_up(site)
    assert restored(site, "n3", "--replace-cluster").start().client.get("key") == b"old"
    eventually(lambda: all(one._run._stopped for one in healthy))


@pytest.mark.simulated
def test_a_cluster_with_a_leader_ignores_a_restore_that_did_not_find_it(site):
    """So it is after a partition in which the restored node has gained members, and no longer asks."""
    healthy = backed_up(site)
    node = restored(site, "n3")
    (site.root / "restored" / "n3" / RESTORED_PATH).unlink()
    with capture_logs() as logs:
        node.start()
        eventually(lambda: sum(one["event"] in ("restore_ignored", "node_removed") for one in logs) == 2)
    assert all(map(serves, healthy))


@pytest.mark.simulated
@pytest.mark.parametrize("options", [(), ("--new-cluster",), ("--replace-cluster",)])
def test_one_of_three_restored_nodes_serves(site, options):
    """They start together. Once a node has joined the winner, it is an ordinary cluster."""
    backed_up(site, ["n1"])
    with ThreadPoolExecutor(3) as pool:
        [winner] = filter(None, pool.map(starts, [restored(site, name, *options) for name in site.peers]))
    name = max(set(site.peers) - {winner.name})
    assert site.node(name, join=site.peers[winner.name]).start().client.get("key") == b"old"
    assert not (site.root / "restored" / winner.name / RESTORED_PATH).exists()


@pytest.mark.simulated
def test_restored_nodes_that_meet_later_do_not_both_continue(site, monkeypatch):
    """They could not reach each other when they started."""
    backed_up(site, ["n1"])
    with monkeypatch.context() as partition:
        partition.setattr(RestoreGuard, "_ask", no_answers)
        first, second = (restored(site, name).start() for name in ("n1", "n2"))
    eventually(lambda: not serves(second))
    assert serves(first)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_restores_for_the_owner_of_the_directory(site):
    """Where root is that owner, it says what to do."""
    backed_up(site, ["n1"])
    home = site.root / "home"
    home.mkdir()
    os.chown(home, 12345, 12346)
    words = ("restore", site.root / "backup", "--name", "n1", "--peer", site.peers["n1"], "--data-dir")
    assert "chown" not in run(*words, home / "new" / "data")
    assert {(path.stat().st_uid, path.stat().st_gid) for path in home.rglob("*")} == {(12345, 12346)}
    assert "chown -R" in run(*words, site.root / "data")


def test_a_node_names_the_remedy_for_files_of_another_user(tmp_path, monkeypatch):
    """The command names the node's own user."""
    with monkeypatch.context() as patch:
        patch.setattr(os, "getuid", lambda: 12345)
        patch.setattr(os, "access", lambda path, mode: False)
        with pytest.raises(InvalidSettings, match="chown -R 12345:"):
            check_ownership(tmp_path)
