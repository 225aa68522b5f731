"""Nodes that meet in the wrong order, or without their data, keep the data and say what to do."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from raftkv import Node
from raftkv.admin.diagnosis.checks import CHECKS
from raftkv.admin.diagnosis.survey import Survey, missing_quorum
from raftkv.codec.status import ClusterStatus
from raftkv.node.membership.join import JoinProtocol
from raftkv.server.startup import creation
from raftkv_cli.main import main
from tests.embedded.sites import eventually, serves, site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def status(node):
    return msgspec.json.decode(node.client.execute("RAFTKV.STATUS"), type=ClusterStatus)


def doctor(node):
    seen = status(node)
    survey = Survey(seen, missing_quorum(seen), {seen.report.name: seen.report})
    return "\n".join(f"{one.problem}: {one.next_step}" for one in CHECKS["quorum"](survey))


def start_pair(site, **settings):
    cluster = {name: site.peers[name] for name in ("n1", "n2")}
    return [site.node(name, cluster=cluster, **settings).start(serving=False) for name in cluster]


def start_reader(site, name):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Node, "_READER", True)
        return site.node(name, data_dir=None, join=site.peers["n1"], standby=True).start()


def wipe(site, *nodes):
    for node in nodes:
        node.close()
        shutil.rmtree(site.root / node.name)


@pytest.mark.simulated
def test_an_empty_newcomer_does_not_stop_a_first_node_and_joins_as_advised(site):
    first_node = site.node().start()
    first_node.client.set("key", "value")
    newcomer = site.node("n2", cluster=site.peers).start(serving=False)
    eventually(
        lambda: first_node._run._stopped or f"restart n2 with --join {site.peers['n1']}" in status(newcomer).waiting
    )
    assert serves(first_node), "an empty node has stopped the only copy"
    first_node.close()
    with site.node(restored=True, listens=True) as copy:
        assert serves(copy)
    site.node(grows=True).start()
    newcomer.close()
    assert site.node("n2", join=site.peers["n1"]).start().client.get("key") == b"value"


@pytest.mark.simulated
def test_both_sides_of_a_second_cluster_report_what_each_holds(site):
    first_node = site.node(grows=True).start()
    survivor = site.node("n3", join=site.peers["n1"], standby=True).start()
    survivor.close()
    wipe(site, first_node)
    first_node = site.node(grows=True).start()
    site.node("n2", join=site.peers["n1"], standby=True).start()
    with capture_logs() as logs:
        survivor.start(serving=False)
        eventually(
            lambda: all("n1 holds" in doctor(node) and "n3 holds" in doctor(node) for node in (first_node, survivor))
        )
    assert "network" not in doctor(survivor)
    assert "n1" in [event["peer"] for event in logs if event["event"] == "other_founding"]


@pytest.mark.long
def test_both_nodes_of_a_pair_report_the_wiped_one(site):
    with capture_logs() as logs:
        one, two = start_pair(site)
        eventually(lambda: serves(one))
        wipe(site, two)
        eventually(lambda: status(one).leader is None)
        two.start(serving=False)
        eventually(lambda: {event["node"] for event in logs if "raftkv recover" in event.get("reason", "")} >= {"n2"})
        for node in one, two:
            assert status(node).counting_voters == ["n1"], "a wiped voter counts"
            assert "n1 holds" in status(node).waiting
        eventually(lambda: any(event["node"] == "n1" for event in logs if "raftkv recover" in event.get("reason", "")))


@pytest.mark.simulated
@pytest.mark.parametrize("ephemeral", [False, True])
def test_wiped_voters_name_the_standby_that_has_the_data(site, ephemeral):
    voters = start_pair(site, grows=True)
    directory = None if ephemeral else site.root / "n3"
    standby = site.node("n3", data_dir=directory, join=site.peers["n1"], standby=True).start()
    wipe(site, *voters)
    voters = start_pair(site)
    for voter in voters:
        eventually(lambda voter=voter: "n3 holds" in status(voter).waiting)
    eventually(
        lambda: all([one.role for one in status(node).nodes[:2]] == ["not_admitted"] * 2 for node in (*voters, standby))
    )
    assert "network" not in doctor(standby)
    assert ("only in memory" in doctor(voters[0])) is ephemeral
    standby.close()
    eventually(lambda: "has disconnected" in status(voters[0]).waiting)
    assert ("restart the empty initial members" in status(voters[0]).waiting) is ephemeral
    for voter in voters:
        voter.close()
        voter.start(serving=False)
    eventually(lambda: serves(voters[0]))


@pytest.mark.simulated
def test_a_node_that_waits_to_be_admitted_advises_no_recovery(site, monkeypatch):
    site.node().start()
    monkeypatch.setattr(JoinProtocol, "on_announce", lambda protocol, sender, announce: None)
    joining = site.node("n2", join=site.peers["n1"]).start(serving=False)
    eventually(lambda: status(joining).node("n1").role == "leader")
    assert status(joining).waiting == ""


@pytest.mark.simulated
def test_wiped_voters_wait_for_a_reader_of_a_later_epoch_and_create_a_cluster_once_it_has_ended(site):
    one, two = start_pair(site)
    eventually(lambda: serves(one))
    one.close()
    wipe(site, two)
    recovery = CliRunner().invoke(main, ["recover", "--data-dir", str(site.root / "n1"), "--cluster-name", "raftkv"])
    assert recovery.exit_code == 0, recovery.output
    one.start()
    reader = start_reader(site, "n3")
    wipe(site, one)
    one.start(serving=False)
    eventually(lambda: "n3 holds" in status(one).waiting)
    two.start(serving=False)
    eventually(lambda: "n2" in status(one).report.connected_peers)
    reader.close()
    eventually(lambda: serves(one))


@pytest.mark.simulated
def test_a_node_that_joins_listed_callers_does_not_join_a_reader(site, monkeypatch):
    first_node = site.node().start()
    reader = start_reader(site, "n2")
    wipe(site, first_node)
    monkeypatch.setattr(Node, "_JOINS_CALLER", True)
    cluster = {name: site.peers[name] for name in ("n1", "n2")}
    one = site.node(cluster=cluster).start(serving=False)
    eventually(lambda: "n2 holds" in status(one).waiting and "only in memory" in status(one).waiting)
    reader.close()
    site.node("n2", cluster=cluster).start(serving=False)
    eventually(lambda: serves(one))


@pytest.mark.simulated
def test_a_wiped_first_node_names_an_old_reader_and_creates_a_cluster_once_it_has_ended(site, monkeypatch):
    first_node = site.node().start()
    reader = start_reader(site, "n2")
    monkeypatch.setattr(creation, "listen_seconds", lambda settings: 2.0)
    wipe(site, first_node)
    with capture_logs() as logs, ThreadPoolExecutor(1) as pool:
        started = pool.submit(site.node(listens=True).start)
        eventually(lambda: any("n2 holds" in event.get("reason", "") for event in logs))
        assert not started.done()
        reader.close()
        assert serves(started.result())


@pytest.mark.simulated
def test_a_wiped_first_node_does_not_wait_for_a_reader_that_never_got_any_data(site, monkeypatch):
    monkeypatch.setattr(creation, "listen_seconds", lambda settings: 2.0)
    one, two = start_pair(site)
    eventually(lambda: serves(one))
    two.close()
    one.close()
    one.start(serving=False)
    with monkeypatch.context() as patch:
        patch.setattr(Node, "_READER", True)
        reader = site.node("n3", data_dir=None, join=site.peers["n1"], standby=True).start(serving=False)
    eventually(lambda: "n1" in status(reader).report.connected_peers)
    wipe(site, one)
    assert serves(site.node(listens=True, timeout=20).start())


@pytest.mark.simulated
def test_a_node_that_joins_a_cluster_without_a_leader_names_its_contact(site):
    site.node("n1", cluster={name: site.peers[name] for name in ("n1", "n2")}).start(serving=False)
    with capture_logs() as logged:
        site.node("n3", join=site.peers["n1"]).start(serving=False)

        def reasons():
            return [one["reason"] for one in logged if (one["event"], one.get("node")) == ("waiting_for_members", "n3")]

        eventually(lambda: any(f"through n1 at {site.peers['n1']}" in reason for reason in reasons()))
