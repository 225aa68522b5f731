"""Membership changes under load: no acknowledged write is lost, and non-members learn that they are not members."""

import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from msgspec.structs import replace

from raftkv import connect
from raftkv.admin.member_plan import make_plan
from raftkv.client import Client
from raftkv.errors import ReplyError
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.replay import LOG_DIRECTORY, survey_log
from raftkv.storage.wal.segment import SegmentScan, read_header, segment_path
from raftkv_cli.devcluster.processes import Nodes, Ports, plan
from raftkv_cli.main import main
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import CLUSTERS


class Changing(Cluster):
    """A cluster of `first` nodes, beside which there is room for others up to `most`."""

    def __init__(self, directory: Path, first: int, most: int) -> None:
        specs = plan(directory, Ports.free(most), ("--initial-cluster-state", "existing") if first < most else ())
        self.nodes = Nodes(specs[:first])
        self.names = [spec.name for spec in specs[:first]]
        self.others = specs[first:]

    def join(self, *extra: str) -> str:
        """Start another node that joins the cluster by way of a member; its name."""
        spec = self.others.pop(0)
        via = self.nodes.spec(self.wait_for_leader()).peer
        self.nodes.specs.append(replace(spec, joins=via, extra=extra))
        self.names.append(spec.name)
        self.start(spec.name)
        return spec.name

    def leader_at(self, name: str) -> str | None:
        """Who leads, as the node `name` sees it."""
        status = self.status(name)
        return None if status is None else status.leader

    def roles(self) -> dict[str, str]:
        """What each member is, as the leader sees it."""
        status = self.status(self.wait_for_leader())
        return {} if status is None else {node.name: node.membership for node in status.nodes}

    def change(self, *words: str) -> object:
        """Have the leader change the membership, from what it is now."""
        leader = self.wait_for_leader()
        status = self.status(leader)
        assert status is not None
        with self.connect(leader) as connection:
            return connection.call("RAFTKV.CHANGE", str(status.configuration), *words)

    @property
    def url(self) -> str:
        """The first node."""
        return f"raftkv://{self.nodes.specs[0].client}"


Begin = Callable[[int, int], Changing]


@pytest.fixture
def begin(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Begin]:
    """Starts a cluster that can grow; its processes end with the test."""
    with ExitStack() as stack:

        def start(first: int, most: int) -> Changing:
            cluster = Changing(tmp_path, first, most)
            request.node.stash[CLUSTERS] = [cluster]
            stack.enter_context(cluster)
            return cluster

        yield start


@contextmanager
def counting(cluster: Changing) -> Iterator[Client[bytes]]:
    """A client that was told of the first node only increments a counter all the while; what it was acknowledged is compared with the
    counter in the end."""
    stop = threading.Event()
    counted: list[int] = []

    with connect(cluster.url, timeout=30) as client:

        def count() -> None:
            while not stop.is_set():
                counted.append(client.incr("counter"))

        thread = threading.Thread(target=count)
        thread.start()
        try:
            yield client
        finally:
            stop.set()
            thread.join()
        assert counted == list(range(1, len(counted) + 1))
        assert len(counted) > 100
        assert client.get("counter") == b"%d" % len(counted)


def voters(*names: str) -> dict[str, str]:
    return dict.fromkeys(names, "voter")


@pytest.mark.long
def test_every_node_is_replaced_under_load(begin: Begin) -> None:
    """From one node to three to five, and to one that was not there at the beginning; a node is killed between the steps. The client needs
    no other address than that of the first node, which is gone in the end."""
    cluster = begin(1, 5)
    with counting(cluster) as client:

        def wait_for_client(count: int) -> None:
            topology = client._pool.core.topology
            cluster.wait(f"the client to know {count} members", lambda: len(topology.members) == count)

        cluster.join()
        cluster.join()
        cluster.wait_for_roles(**voters("n1", "n2", "n3"))
        wait_for_client(3)
        killed = cluster.wait_for_leader()
        cluster.kill(killed)
        cluster.join()
        cluster.join()
        cluster.wait_for_roles(**voters("n1", "n2", "n3", "n4", "n5"))
        cluster.start(killed)
        wait_for_client(5)
        cluster.change("remove", "n1", "remove", "n2")
        cluster.wait_for_roles(**voters("n3", "n4", "n5"))
        for name in ("n1", "n2"):
            assert cluster.process(name).wait(20) == 0
            assert "node_removed" in cluster.log(name)
        cluster.kill("n4")
        cluster.start("n4")
        cluster.wait_for_roles(**voters("n3", "n4", "n5"))
        cluster.change("remove", "n3", "remove", "n4")
        cluster.wait_for_roles(**voters("n5"))


@pytest.mark.simulated
def test_a_node_without_its_data_is_replaced_by_itself(begin: Begin) -> None:
    """The node reports why it does not count. On an operator's command, it replaces its old incarnation and votes."""
    cluster = begin(3, 3)
    victim = cluster.followers()[0]
    other = next(name for name in cluster.names if name != victim)
    with pytest.raises(ReplyError, match="no replacement for"):
        cluster.change("replace", victim)
    cluster.kill(victim)
    shutil.rmtree(cluster.data_dir(victim))
    specs = cluster.nodes.specs
    specs[cluster.names.index(victim)] = replace(cluster.nodes.spec(victim), joins=cluster.nodes.spec(other).peer)
    cluster.start(victim)
    cluster.wait("the reason", lambda: f"raftkv member replace {victim}" in cluster.log(victim))
    assert cluster.roles() == voters("n1", "n2", "n3")

    def says_so(asked: str) -> bool:
        seen = cluster.status(asked)
        absent = (
            {}
            if seen is None
            else {node.name: node.role for node in seen.nodes if node.role in ("not_admitted", "unreachable")}
        )
        return absent == {
            victim: "not_admitted"
        }  # a node that has just joined may not have heard of the health of all yet

    for name in (victim, other):
        cluster.wait(f"{name} to say who does not count", partial(says_so, name))
    status = cluster.wait("the status", cluster.status)
    assert make_plan(status, [("demote", other)]).phases[0].may_still_fail == 0
    cluster.change("replace", victim)
    cluster.wait_for_roles(**voters("n1", "n2", "n3"))
    cluster.wait_until_equal()
    cluster.kill(other)
    with cluster.redis(cluster.wait_for_leader()) as client:
        client.set("k", "v")  # with the vote of the new one


@pytest.mark.long
def test_a_member_moves(begin: Begin) -> None:
    """A node that is started at another address is found there, and the membership says so."""
    cluster = begin(3, 4)
    moved = cluster.followers()[0]
    cluster.kill(moved)
    peer = cluster.others[0].peer
    cluster.nodes.specs[cluster.names.index(moved)] = replace(cluster.nodes.spec(moved), peer=peer)
    cluster.start(moved)
    others = [name for name in cluster.names if name != moved]

    def written() -> bool:
        seen = [cluster.status(name) for name in others]
        return all(
            status is not None and status.node(moved).peer == peer and status.configuration > 1 for status in seen
        )

    cluster.wait("the new address", written)
    cluster.kill(others[0])
    cluster.wait_for_leader(but_not=others[0])


@pytest.mark.simulated
def test_a_standby_has_no_vote_until_it_is_promoted(begin: Begin) -> None:
    """It has the data, and takes the place of a dead node in one step."""
    cluster = begin(3, 4)
    standby = cluster.join("--standby")
    cluster.wait_for_roles(**voters("n1", "n2", "n3"), n4="standby")
    cluster.wait_until_equal()
    dead = next(name for name in cluster.followers() if name != standby)
    cluster.kill(dead)
    cluster.change("promote", standby, "remove", dead)
    cluster.wait_for_roles(**voters(*(name for name in cluster.names if name != dead)))
    status = cluster.status()
    assert status is not None
    assert make_plan(status, [("demote", standby)]).phases[0].may_fail == 1


@pytest.mark.simulated
def test_a_change_that_would_stop_the_cluster_is_refused(begin: Begin) -> None:
    """Of five nodes two are dead: a living one cannot be removed, the dead ones can."""
    cluster = begin(5, 5)
    leader = cluster.wait_for_leader()
    dead, alive = cluster.followers()[:2], cluster.followers()[2:]
    cluster.kill(*dead)

    def refused() -> bool:
        try:
            cluster.change("remove", alive[0])
        except ReplyError as error:
            return "no quorum would be left" in str(error)
        return False

    cluster.wait("the leader to miss them", lambda: cluster.status(leader).node(dead[0]).role == "unreachable")  # type: ignore[union-attr]
    cluster.wait("a refusal", refused)
    cluster.change(*(word for name in dead for word in ("remove", name)))
    cluster.wait_for_roles(**voters(leader, *alive))


@pytest.mark.simulated
def test_a_new_cluster_is_forced_from_the_last_node(begin: Begin) -> None:
    """Two of three nodes are lost for ever. The third goes on with what it holds, others join it, and one that was thought dead is none of
    them."""
    cluster = begin(3, 4)
    with cluster.redis(cluster.wait_for_leader()) as client:
        client.set("k", "v")
    cluster.wait_until_equal()
    cluster.kill("n1", "n2", "n3")
    directory = str(cluster.data_dir("n1"))
    assert raftkv("recover", "--data-dir", directory, "--cluster-name", "another").exit_code == 2
    shown = raftkv("recover", "--data-dir", directory, "--show")
    assert "n1 belongs to the cluster raftkv, whose voters are n1, n2, n3." in shown.stdout
    done = raftkv("recover", "--data-dir", directory, "--cluster-name", "raftkv")
    assert "the only voter of epoch 1" in done.stdout, done.stderr
    for name in ("n1", "n2"):
        cluster.start(name)
    cluster.names = ["n1"]
    assert cluster.process("n2").wait(30) == 0
    cluster.wait_for_roles(n1="voter")
    assert cluster.join() == "n4"
    cluster.wait_for_roles(**voters("n1", "n4"))
    with cluster.redis("n4") as client:
        assert client.get("k") == "v"


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_node_alone_that_doubts_its_log_says_what_to_do(begin: Begin) -> None:
    """Its unreadable last write may have been acknowledged, so it serves nothing until an operator accepts the loss."""
    cluster = begin(1, 1)
    with cluster.redis(cluster.wait_for_leader()) as client:
        client.set("first", "kept")
    cluster.kill("n1")
    cluster.start("n1")  # what is written from now on is in other groups of the log
    with cluster.redis(cluster.wait_for_leader()) as client:
        client.set("second", "lost" * 200)
    cluster.kill("n1")
    spoil_the_last_group(cluster.data_dir("n1"))
    cluster.start("n1")
    assert cluster.process("n1").wait(30) == 1
    assert "`raftkv recover --data-dir" in cluster.log("n1")
    directory = str(cluster.data_dir("n1"))
    shown = raftkv("recover", "--data-dir", directory, "--show")
    assert "it may lack acknowledged entries up to" in shown.stdout, shown.stderr
    cluster.start("n1")
    assert cluster.process("n1").wait(30) == 1
    done = raftkv("recover", "--data-dir", directory, "--cluster-name", "raftkv")
    assert done.exit_code == 0, done.stderr
    cluster.start("n1")
    with cluster.redis(cluster.wait_for_leader()) as client:
        assert client.get("first") == "kept"


def spoil_the_last_group(directory: Path) -> None:
    """Let the newest group of a log be one that a crash has interrupted: a bit of it is wrong, and nothing follows it."""
    survey = survey_log(OsDisk(directory), WAL_SETTINGS)
    listed = survey.manifest.segments[-1]
    file = survey.files[listed.id]
    header = read_header(file)
    assert header is not None
    *_, group = SegmentScan(file, header, listed.capacity, None).batches()
    path = directory / segment_path(LOG_DIRECTORY, listed.id)
    data = bytearray(path.read_bytes())
    data[group.end - 100] ^= 1
    data[group.end :] = bytes(len(data) - group.end)
    path.write_bytes(data)


def raftkv(*arguments: str) -> Result:
    """Run a command of `raftkv`."""
    return CliRunner().invoke(main, arguments)


@pytest.mark.simulated
def test_all_members_move_at_once(begin: Begin) -> None:
    """Each node is given the new address of one other, and they all find each other."""
    cluster = begin(3, 6)
    with cluster.redis(cluster.wait_for_leader()) as client:
        client.set("k", "v")
    cluster.wait_until_equal()
    cluster.kill("n1", "n2", "n3")
    places = [spec.peer for spec in cluster.others]
    for number, name in enumerate(("n1", "n2", "n3")):
        spec = replace(cluster.nodes.spec(name), peer=places[number], joins=places[(number + 1) % 3])
        cluster.nodes.specs[number] = spec
        cluster.start(name)
    with cluster.redis(cluster.wait_for_leader()) as client:
        assert client.get("k") == "v"
    cluster.wait_until_equal()


@pytest.mark.simulated
def test_a_first_node_that_lost_its_data_begins_no_second_cluster_of_the_same_id(begin: Begin) -> None:
    """The wiped first node gets settings that create a cluster while the others are down. It stops as soon as they dial it."""
    cluster = begin(1, 3)
    cluster.join()
    cluster.join()
    cluster.wait_for_roles(**voters("n1", "n2", "n3"))
    with cluster.redis("n2") as client:
        client.set("k", "v")
    cluster.wait_until_equal()
    cluster.kill("n1", "n2", "n3")
    shutil.rmtree(cluster.data_dir("n1"))
    specs = cluster.nodes.specs
    cluster.nodes.specs = [replace(specs[0], extra=())]
    cluster.start("n1")
    cluster.wait("n1 to lead itself", lambda: cluster.leader_at("n1") == "n1")
    cluster.nodes.specs = specs
    cluster.start("n2")
    cluster.start("n3")
    with cluster.redis("n2") as client:
        cluster.wait("n2 and n3 to go on", lambda: cluster.leader_at("n2") in ("n2", "n3"))
        assert client.get("k") == "v"
    assert cluster.process("n1").wait(30) == 1
    assert "member replace n1" in cluster.log("n1")


@pytest.mark.simulated
def test_the_epoch_before_ends_when_it_meets_the_next(begin: Begin) -> None:
    """Two of three nodes were thought to be lost, and n1 has created the cluster again. They come back with their data, and stop."""
    cluster = begin(3, 3)
    cluster.wait_until_equal()
    cluster.kill("n1", "n2", "n3")
    done = raftkv("recover", "--data-dir", str(cluster.data_dir("n1")), "--cluster-name", "raftkv")
    assert done.exit_code == 0, done.stderr
    for name in cluster.names:
        cluster.start(name)
    for name in ("n2", "n3"):
        assert cluster.process(name).wait(30) == 0
        assert "was recreated without it, in epoch 1" in cluster.log(name)
    cluster.names = ["n1"]
    cluster.wait_for_roles(n1="voter")
