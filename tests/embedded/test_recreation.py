"""Nodes that start without their data directories neither overwrite the real cluster nor, if told so, create another."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from structlog.testing import capture_logs

import raftkv
from raftkv.backup.full.archive import Backup
from raftkv.backup.full.unpack import Target, restore
from raftkv.backup.stores.location import locate
from raftkv.errors import Unavailable
from raftkv.server.peers.peer_transport import PeerNetwork
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.storage.set_aside import SET_ASIDE_PREFIX
from raftkv_cli.commands.wal import inspect_log
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.embedded.sites import eventually, serves, site_at

NAMES = ("n1", "n2", "n3")


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def member(site, name, place, **settings):
    """The initial member `name`, on its directory below `place`."""
    return site.node(name, data_dir=site.root / place / name, cluster=site.peers, **settings)


def start_all(site, place, **settings):
    with ThreadPoolExecutor(len(NAMES)) as pool:
        return list(pool.map(lambda name: member(site, name, place, **settings).start(), NAMES))


def close(nodes):
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(lambda node: node.close(), nodes))


def write_and_close(site, place, keys=1, **settings):
    nodes = start_all(site, place, **settings)
    for number in range(keys):
        nodes[0].client.set(f"{place}:{number}", "1")
    for node in nodes:
        assert node.client.get(f"{place}:{keys - 1}") == b"1"
    close(nodes)


def replica_of(node):
    return node._run._server._node.replica


def readiness(node):
    return node._run._server.check_ready().reason


@pytest.mark.parametrize(
    ("real_keys", "empty_settings"), [(1, {"compact_entries": 1}), (40, {})], ids=["snapshot", "longer real log"]
)
@pytest.mark.simulated
def test_a_rolling_restart_returns_to_the_real_cluster(site, real_keys, empty_settings):
    """The first real node refuses the second cluster and says why. Two real nodes serve the real data."""
    write_and_close(site, "real", real_keys)
    second = start_all(site, "empty", **empty_settings)
    for number in range(10):
        second[0].client.set(f"empty:{number}", "1")
    second[0].close()
    first = member(site, "n1", "real").start(serving=False)
    eventually(lambda: "founded separately" in readiness(first) or replica_of(first).leader)
    assert replica_of(first).leader is None, "the real node follows the second cluster"
    assert serves(second[1])
    second[1].close()
    member(site, "n2", "real").start()
    assert (first.client.exists(f"real:{real_keys - 1}"), first.client.exists("empty:0")) == (1, 0)
    eventually(lambda: "founded separately" in readiness(second[2]))


@pytest.mark.simulated
def test_a_snapshot_from_another_cluster_sets_the_data_aside(site, monkeypatch):
    """The check in the handshake is turned off. The copy is a directory from which the real cluster runs again."""
    write_and_close(site, "real")
    monkeypatch.setattr(PeerNetwork, "_origin_objection", lambda network, node, origin: None)
    wiped, *second = start_all(site, "empty", compact_entries=1)
    wiped.close()
    eventually(lambda: all(serves(node) and replica_of(node).raft.log.begin.index > 30 for node in second))
    with capture_logs() as logs:
        first = member(site, "n1", "real").start(serving=False)
        eventually(lambda: any(event["event"] == "snapshot_installed" for event in logs))
    close([first, *second])
    assert [event["kept_in"] for event in logs if event["event"] == "data_set_aside"] == [f"{SET_ASIDE_PREFIX}1"]
    (site.root / "kept").mkdir()
    (site.root / "real" / "n1" / f"{SET_ASIDE_PREFIX}1").rename(site.root / "kept" / "n1")
    first = member(site, "n1", "kept").start(serving=False)
    assert 0 < replica_of(first).applied_index < 30
    for name in NAMES[1:]:  # as with any copy, all voters must answer
        member(site, name, "real").start(serving=False)
    eventually(lambda: serves(first))
    assert first.client.exists("real:0") == 1


@pytest.mark.simulated
def test_two_unmounted_volumes_form_no_majority(site):
    """The empty nodes neither create a cluster nor elect the real one. The data returns with a second volume."""
    write_and_close(site, "real")
    real = member(site, "n1", "real").start(serving=False)
    empty = [member(site, name, "empty").start(serving=False) for name in NAMES[1:]]
    eventually(lambda: not any("cannot reach" in node._run.outage() for node in (real, *empty)))
    for node in (real, *empty):
        with pytest.raises(Unavailable):
            node.client.within(1).set("empty:0", "1")
    assert [replica_of(node).raft.last_index for node in empty] == [0, 0]
    empty[0].close()
    member(site, "n2", "real").start()
    assert (real.client.exists("real:0"), real.client.exists("empty:0")) == (1, 0)


@pytest.mark.simulated
def test_a_corrupt_log_is_not_repaired_from_another_cluster(site):
    """That one has other entries with the same index and term. The real nodes then provide the right one."""
    nodes, directory = start_all(site, "real"), site.root / "real" / "n1"
    unflushed = shutil.copytree(directory / "state", site.root / "state")
    for value in ("the real value", "a later value"):
        nodes[0].client.set(value, "1")
    eventually(lambda: len({replica_of(node).applied_index for node in nodes}) == 1)
    eventually(lambda: inspect_log(directory).segments[-1].sealed)
    close(nodes)
    shutil.rmtree(directory / "state")
    unflushed.rename(directory / "state")  # as after a power cut, so that the entry is needed
    [segment] = (directory / "wal").glob("*.log")
    with segment.open("r+b") as file:
        file.seek(file.read().index(b"the real value"))
        file.write(b"T")
    wiped, *second = start_all(site, "empty")
    for number in range(10):
        wiped.client.set(f"empty:{number}", "1")
    wiped.close()
    with capture_logs() as logs, ThreadPoolExecutor(1) as pool:
        repairing = pool.submit(member(site, "n1", "real", timeout=30).start)
        eventually(lambda: any(event["event"] == "other_founding" and event["peer"] != "n1" for event in logs))
        assert "log_corrupt" in {event["event"] for event in logs}
        assert "log_repaired" not in {event["event"] for event in logs}
        close(second)
        for name in NAMES[1:]:
            member(site, name, "real").start(serving=False)
        client = repairing.result().client
    assert (client.exists("the real value"), client.exists("empty:0")) == (1, 0)


@pytest.mark.long
def test_an_existing_cluster_is_not_created_again(site):
    """One node still has the default setting. Another waits, and joins once nodes with data are back."""
    write_and_close(site, "real")
    forgotten = member(site, "n1", "empty").start(serving=False)
    with pytest.raises(Unavailable, match=r"n1: it has no data either.*volume is mounted"):
        member(site, "n3", "empty", initial_cluster_state="existing", timeout=2).start()
    forgotten.close()
    real = [member(site, name, "real", initial_cluster_state="existing").start(serving=False) for name in NAMES[:2]]
    wiped = member(site, "n3", "empty", initial_cluster_state="existing").start(serving=False)
    eventually(lambda: "member replace n3" in readiness(wiped))
    assert real[0].client.exists("real:0") == 1


def test_a_sole_member_of_an_existing_cluster_does_not_start_empty(site):
    """With its data, it starts as usual."""
    with pytest.raises(Unavailable, match="holds no data"):
        site.node(initial_cluster_state="existing", timeout=0.5).start()
    site.node().start().close()
    assert serves(site.node(initial_cluster_state="existing").start())


@pytest.mark.simulated
@pytest.mark.parametrize("state", ["new", "existing"])
def test_empty_nodes_join_a_restored_node_with_their_usual_settings(site, state):
    """One of them starts before the restored node, and one after it."""
    nodes = start_all(site, "real", backup_to=site.root / "backups", backup_every_ms=1_000)
    nodes[0].client.set("key", "value")
    begun = len(list(site.root.glob("backups/*")))
    eventually(lambda: len(list(site.root.glob("backups/*/manifest.json"))) > begun + 1)
    close(nodes)
    backup = Backup(locate(str(sorted(site.root.glob("backups/*/manifest.json"))[-1].parent)), None)
    restore(backup, Target(data_dir=site.root / "new" / "n1", name="n1", peer_address=site.peers["n1"]), WAL_SETTINGS)
    with ThreadPoolExecutor(1) as pool:
        early = pool.submit(member(site, "n2", "new", initial_cluster_state=state).start)
        eventually((site.root / "new" / "n2" / "hard_state").exists)
        first = member(site, "n1", "new", initial_cluster_state=state).start()
        late = member(site, "n3", "new", initial_cluster_state=state).start()
        assert early.result().client.get("key") == late.client.get("key") == b"value"
    eventually(lambda: replica_of(first).raft.configuration.voters == NAMES)


@pytest.mark.simulated
@pytest.mark.parametrize("ephemeral", [False, True])
def test_a_client_follows_only_ephemeral_nodes_into_a_new_cluster(site, ephemeral):
    """Durable nodes that come back empty have lost their data, so the client refuses them."""
    clients = dict(zip(NAMES, (f"{HOST}:{port}" for port in Ports.free(3).client), strict=True))

    def found(place):
        def start(name):
            directory = None if ephemeral else site.root / place / name
            return site.node(name, data_dir=directory, cluster=site.peers, client=clients[name]).start()

        with ThreadPoolExecutor(len(NAMES)) as pool:
            nodes = list(pool.map(start, NAMES))
        assert all(map(serves, nodes))
        return nodes

    nodes = found("real")
    with raftkv.connect("raftkv://" + clients["n1"]) as client:
        client.set("key", "value")
        close(nodes)
        found("empty")
        if ephemeral:
            assert client.get("key") is None
        else:
            with pytest.raises(Unavailable, match="created again"):
                client.within(1).get("key")
