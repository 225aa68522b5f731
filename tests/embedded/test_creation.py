"""A node that bootstraps alone never silently forms a second cluster, and a stray node cannot stop an established one."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from raftkv import Node
from raftkv.errors import InvalidSettings, Unavailable
from raftkv.server.startup import creation
from raftkv.storage.disk import CREATE_ONCE_PATH, OsDisk
from raftkv.storage.identity import load_identity, read_identity
from raftkv.storage.restore_marks import REFUSED_PATH
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from tests.embedded.sites import eventually, serves, site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def listen_for(monkeypatch, seconds):
    monkeypatch.setattr(creation, "listen_seconds", lambda settings: seconds)


def run(*words):
    return CliRunner().invoke(main, list(map(str, words)))


@pytest.mark.simulated
def test_a_node_with_a_disk_joins_only_once_the_first_node_cannot_create_a_cluster_again(site):
    with site.node(), pytest.raises(Unavailable, match='Give n1 initial_cluster_state = "existing"'):
        site.node("n2", join=site.peers["n1"], standby=True, timeout=2).start()
    site.node(initial_cluster_state="existing").start()
    assert serves(site.node("n2", join=f"{site.peers['n3']},{site.peers['n1']}", standby=True).start())


def test_restore_if_empty_binds_the_cluster_even_with_existing(site):
    def initial_members(**settings):
        return creation.initial_members_of(site.node(initial_cluster_state="existing", **settings)._settings)

    assert initial_members() == ()
    assert initial_members(restore_if_empty=True, backup_to=str(site.root / "backups")) == ("n1",), (
        "the cluster may grow"
    )


@pytest.mark.parametrize(("arguments", "listens"), [({}, False), ({"peer": "127.0.0.1:7101"}, True)])
def test_a_first_node_that_others_can_join_listens_even_at_the_default_address(tmp_path, arguments, listens):
    assert (creation.first_node_wait_s(Node(tmp_path, **arguments)._settings) > 0) is listens


@pytest.mark.simulated
def test_the_status_of_a_refused_node_names_the_setting(site):
    site.node().start()
    site.node("n2", join=site.peers["n1"], client=site.peers["n3"]).start(serving=False)
    for command in "status", "doctor":
        eventually(lambda command=command: "initial_cluster_state" in run(command, "--server", site.peers["n3"]).output)


@pytest.mark.simulated
def test_a_node_starts_with_outgrown_settings_and_the_checks_fail(site):
    with site.node(grows=True) as first_node:
        site.node("n2", join=site.peers["n1"], standby=True).start()
        eventually(lambda: first_node.status().node("n2").applied)
    assert not (site.root / "n1" / CREATE_ONCE_PATH).exists()
    peer, client = site.peers["n1"], site.peers["n3"]
    with capture_logs() as logs:
        assert serves(site.node(client=client).start())
    assert "settings_outgrown" in [event["event"] for event in logs]
    check = ("config", "check", "--name", "n1", "--data-dir", site.root / "n1", "--client", client, "--peer", peer)
    for result in run("doctor", "--server", client), run(*check, "--cluster", f"n1={peer}"):
        assert (result.exit_code, "second cluster without n2" in result.output) == (1, True)
    assert run(*check, "--cluster", f"n1={peer}", "--initial-cluster-state", "existing").exit_code == 0


@pytest.mark.simulated
@pytest.mark.parametrize("state", ["new", "existing"])
def test_a_wiped_first_node_joins_the_cluster_that_dials_it(site, state, monkeypatch):
    """It takes the old cluster's id instead of drawing one, even if it has got its first settings back."""
    with site.node(grows=True):
        site.node("n2", join=site.peers["n1"], standby=True).start()
    cluster = load_identity(OsDisk(site.root / "n1")).cluster_id
    shutil.rmtree(site.root / "n1")
    listen_for(monkeypatch, 30.0 if state == "new" else 0.0)
    site.node(initial_cluster_state=state).start(serving=False)
    eventually(lambda: read_identity(OsDisk(site.root / "n1")).cluster_id == cluster)


@pytest.mark.simulated
def test_a_wiped_first_node_does_not_join_a_cluster_of_another_name(site, monkeypatch):
    """It creates none either."""
    with site.node(cluster_name="production", grows=True):
        site.node("n2", join=site.peers["n1"], standby=True).start()
    listen_for(monkeypatch, 30.0)
    with pytest.raises(InvalidSettings, match="another cluster counts it as a member"):
        site.node(data_dir=None).start()


@pytest.mark.simulated
def test_a_stopped_first_node_serves_again_only_when_the_operator_says_so(site):
    """Restarts by a supervisor do not let it serve in between, and its data stays."""
    first_node = site.node().start()
    first_node.client.set("key", "value")
    site.dial()
    eventually(lambda: first_node._run._stopped)
    first_node.close()
    with pytest.raises(InvalidSettings, match="created a cluster alone"):
        first_node.start(serving=False)
    (site.root / "n1" / REFUSED_PATH).unlink()
    assert first_node.start().client.get("key") == b"value"


@pytest.mark.simulated
def test_a_stray_node_does_not_stop_a_first_node_that_has_another_member(site):
    node = site.node().start()
    site.node("n2", data_dir=None, join=site.peers["n1"], standby=True).start()
    site.dial()
    assert serves(node), "a stray node has stopped a healthy cluster"


@pytest.mark.simulated
def test_a_directory_that_ran_alone_refuses_other_members_and_keeps_its_data(site):
    with site.node() as node:
        node.client.set("key", "value")
    with pytest.raises(InvalidSettings, match="n2, n3, which it has never known"):
        site.node(cluster=site.peers).start()
    with pytest.raises(InvalidSettings, match="cannot join"):
        site.node(join=site.peers["n2"]).start()
    assert site.node(join=site.peers["n1"]).start().client.get("key") == b"value"


@pytest.mark.simulated
def test_settings_may_name_other_members_once_there_has_been_one(site):
    with site.node() as node:
        site.node("n2", data_dir=None, join=site.peers["n1"], standby=True).start().close()
        eventually(lambda: len(node.status().nodes) == 1)
    assert serves(site.node(cluster=site.peers).start())


@pytest.mark.long
def test_a_first_node_that_nobody_dials_creates_a_cluster_and_can_be_joined(site):
    """A node that asks to join while the first node listens is not taken for an existing cluster."""
    joining = site.node("n2", data_dir=None, join=site.peers["n1"], standby=True)
    with ThreadPoolExecutor(1) as pool:
        started = pool.submit(joining.start)
        site.node(listens=True).start().client.set("key", "value")
        assert started.result().client.get("key") == b"value"


@pytest.mark.long
@pytest.mark.parametrize("restarted", [False, True])
def test_a_first_node_stops_when_another_cluster_dials_it(site, restarted):
    """It acknowledges nothing more and names the way back, also after a restart with a compacted log."""
    node = site.node(compact_entries=1).start()
    node.client.set("key", "value")
    if restarted:
        node.close()
        node.start()
    site.dial()
    assert not serves(node), "a second cluster goes on serving"
    eventually(lambda: node._run._stopped)
    with pytest.raises(Unavailable, match=r"another cluster.*n9 .*member replace n1"):
        _ = node.client


def test_a_caller_without_the_secret_or_the_name_stops_nothing(site):
    """Only a proven dial for this very node counts."""
    node = site.node().start()
    site.dial(secret=b"the secret of another cluster")
    assert serves(node), "a stray node has stopped a healthy cluster"
    site.dial(meaning="n2")
    assert serves(node), "a stray node has stopped a healthy cluster"


@pytest.mark.parametrize("advertised", [None, "db.example:7001"])
def test_a_reachable_client_port_is_warned_of_despite_a_secret(site, advertised):
    """An embedded node warns like any other; one on loopback does not."""
    with capture_logs() as logs:
        client = f"{HOST}:{Ports.free(1).client[0]}"
        site.node(client=client, advertise_client=advertised).start(serving=False).close()
    assert [event["address"] for event in logs if event["event"] == "client_port_unprotected"] == [advertised] * bool(
        advertised
    )
