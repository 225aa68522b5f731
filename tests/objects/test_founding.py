"""A node that bootstraps alone never silently forms a second cluster, and a stray node cannot stop an established one."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from structlog.testing import capture_logs

from raftkv.errors import InvalidSettings, RaftkvError, Unavailable
from raftkv.server.startup import founding
from raftkv.storage.disk import OsDisk
from raftkv.storage.founder_record import FOUNDER_PATH, FounderRecord, load_founder_record
from raftkv.storage.identity import load_identity
from raftkv.storage.start_record import HISTORY_PATH
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.objects.sites import eventually, serves, site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def change(node, *words):
    """Change the membership through `node`, which leads."""

    def accepted():
        try:
            node.client.execute("RAFTKV.CHANGE", str(status(node)["configuration"]), *words)
        except RaftkvError:
            return False
        return True

    eventually(accepted)
    eventually(lambda: not status(node)["changing"])


def status(node):
    return json.loads(node.client.execute("RAFTKV.STATUS"))


def grow_and_shrink(site):
    """A founder that has had n2 as a member, is alone again, and has compacted that out of its log."""
    node = site.node(compact_entries=1).start()
    change(node, "add", f"n2={site.peers['n2']}")
    change(node, "remove", "n2")
    with capture_logs() as logs:
        eventually(lambda: serves(node) and sum(event["event"] == "log_compacted" for event in logs) > 1)
    return node


@pytest.mark.long
def test_a_wiped_founder_joins_the_cluster_that_dials_it(site, monkeypatch):
    """It is restarted with its old settings, and takes the old cluster's id instead of drawing one."""
    monkeypatch.setattr(
        founding, "LOOPBACK_LISTEN_SECONDS", 10.0
    )  # it ends with the first dial, however busy the machine is
    with site.node():
        site.node("n2", join=site.peers["n1"], standby=True).start()
    cluster = load_identity(OsDisk(site.root / "n1")).cluster_id
    shutil.rmtree(site.root / "n1")
    site.node(listens=True).start(serving=False).close()
    assert load_identity(OsDisk(site.root / "n1")).cluster_id == cluster


@pytest.mark.long
@pytest.mark.parametrize("declared", [False, True])
def test_a_copy_from_before_the_cluster_grew_does_not_lead_alone(site, monkeypatch, declared):
    """The copy lists no other voter, so only the dials of the later members reveal that it is old."""
    monkeypatch.setattr(founding, "LOOPBACK_LISTEN_SECONDS", 10.0)
    site.node().start().close()
    shutil.copytree(site.root / "n1", site.root / "copy")
    with site.node():
        site.node("n2", join=site.peers["n1"], standby=True).start()
    if declared:  # like a machine snapshot, these files show no sign of having been copied
        (site.root / "copy" / HISTORY_PATH).unlink()
    with pytest.raises(InvalidSettings, match=r"n2 .* restored from an old copy"):
        site.node(data_dir=site.root / "copy", restored=declared, listens=True).start()


@pytest.mark.long
def test_a_wiped_founder_does_not_join_a_cluster_of_another_name(site, monkeypatch):
    """It founds none either."""
    monkeypatch.setattr(founding, "LOOPBACK_LISTEN_SECONDS", 10.0)
    with site.node(cluster_name="production"):
        site.node("n2", join=site.peers["n1"], standby=True).start()
    with pytest.raises(InvalidSettings, match="member of the cluster production"):
        site.node(data_dir=None, listens=True).start()


@pytest.mark.long
def test_a_founder_that_nobody_dials_founds_and_can_be_joined(site):
    """A node that asks to join while the founder listens is not taken for an existing cluster."""
    joining = site.node("n2", join=site.peers["n1"], standby=True)
    with ThreadPoolExecutor(1) as pool:
        started = pool.submit(joining.start)
        site.node(listens=True).start().client.set("key", "value")
        assert started.result().client.get("key") == b"value"


@pytest.mark.long
@pytest.mark.parametrize("restarted", [False, True])
def test_a_founder_stops_when_another_cluster_dials_it(site, restarted):
    """It acknowledges nothing more and names the way back, also after a restart with a compacted log."""
    node = site.node(compact_entries=1).start()
    node.client.set("key", "value")
    if restarted:
        node.close()
        node.start()
    site.dial()
    assert not serves(node), "a second cluster goes on serving"
    eventually(lambda: node._run._stopped)
    with pytest.raises(Unavailable, match=r"n9 .* another cluster.*member replace n1"):
        _ = node.client
    node.close()
    assert load_founder_record(OsDisk(site.root / "n1")).contested


@pytest.mark.long
def test_a_stopped_founder_serves_again_only_when_the_other_cluster_is_gone(site, monkeypatch):
    """Restarts by a supervisor do not let it serve in between, and its data stay."""
    with site.node():
        member = site.node("n2", join=site.peers["n1"], standby=True).start()
    member.close()
    shutil.rmtree(site.root / "n1")
    founder = site.node().start()
    founder.client.set("key", "value")
    member.start(serving=False)
    eventually(lambda: founder._run._stopped)
    founder.close()
    monkeypatch.setattr(founding, "NETWORK_LISTEN_SECONDS", 10.0)
    with pytest.raises(InvalidSettings, match="another cluster"):
        founder.start(serving=False)
    member.close()
    monkeypatch.setattr(founding, "NETWORK_LISTEN_SECONDS", 0.01)
    assert founder.start().client.get("key") == b"value"
    assert not load_founder_record(OsDisk(site.root / "n1")).contested


def test_a_caller_without_the_secret_or_the_name_stops_nothing(site):
    """Only a proven dial for this very node counts."""
    node = site.node().start()
    site.dial(secret=b"the secret of another cluster")
    assert serves(node), "a stray node has stopped a healthy cluster"
    site.dial(meaning="n2")
    assert serves(node), "a stray node has stopped a healthy cluster"


@pytest.mark.long
def test_a_stray_node_does_not_stop_a_cluster_that_has_shrunk_to_one(site):
    """The founder remembers its former member across compaction and restarts."""
    node = grow_and_shrink(site)
    site.dial()
    assert serves(node), "a stray node has stopped a healthy cluster"
    node.close()
    node.start()
    site.dial()
    assert serves(node), "a stray node has stopped a healthy cluster"


@pytest.mark.long
@pytest.mark.parametrize("damage", [b"", b"raftkvFR not a record"])
def test_a_founder_whose_history_is_unknown_goes_on_and_warns(site, damage):
    """So it is with a compacted directory of release 0.1.0, which has no founder record."""
    grow_and_shrink(site).close()
    record = site.root / "n1" / FOUNDER_PATH
    record.write_bytes(damage) if damage else record.unlink()
    with capture_logs() as logs:
        node = site.node(cluster=site.peers).start()
    assert "members_ignored" in [event["event"] for event in logs]
    site.dial()
    assert serves(node)


@pytest.mark.long
@pytest.mark.parametrize("recorded", [True, False])
def test_a_directory_that_ran_alone_refuses_other_members_and_keeps_its_data(site, recorded):
    """So does one of release 0.1.0, which has no founder record, while its log is complete."""
    with site.node() as node:
        node.client.set("key", "value")
    if not recorded:
        (site.root / "n1" / FOUNDER_PATH).unlink()
    with pytest.raises(InvalidSettings, match="n2, n3, which it has never known"):
        site.node(cluster=site.peers).start()
    with pytest.raises(InvalidSettings, match="cannot join"):
        site.node(join=site.peers["n2"]).start()
    assert site.node(join=site.peers["n1"]).start().client.get("key") == b"value"


@pytest.mark.long
def test_settings_may_still_name_a_removed_member(site):
    """Only names that the directory has never known are refused."""
    grow_and_shrink(site).close()
    assert load_founder_record(OsDisk(site.root / "n1")) == FounderRecord(("n1", "n2"))
    with pytest.raises(InvalidSettings, match="names n3, which it has never known"):
        site.node(cluster=site.peers).start()
    assert serves(site.node(cluster={name: site.peers[name] for name in ("n1", "n2")}).start())


@pytest.mark.parametrize("compact_entries", [1, 10_000])
def test_a_founder_whose_standby_has_left_only_warns_of_new_names(site, compact_entries):
    """Under 0.9.0 the standby stayed a member, so the founder started with any `cluster`."""
    with site.node(compact_entries=compact_entries) as node:
        site.node("n2", data_dir=None, join=site.peers["n1"], standby=True).start().close()
        eventually(lambda: [member["name"] for member in status(node)["nodes"]] == ["n1"])
    with capture_logs() as logs:
        assert serves(site.node(cluster=site.peers).start())
    assert [event["members"] for event in logs if event["event"] == "members_ignored"] == [["n2", "n3"]]


@pytest.mark.parametrize("advertised", [None, "db.example:7001"])
def test_a_reachable_client_port_is_warned_of_despite_a_secret(site, advertised):
    """An embedded node warns like any other; one on loopback does not."""
    with capture_logs() as logs:
        client = f"{HOST}:{Ports.free(1).client[0]}"
        site.node(client=client, advertise_client=advertised).start(serving=False).close()
    assert [event["address"] for event in logs if event["event"] == "client_port_unprotected"] == [advertised] * bool(
        advertised
    )
