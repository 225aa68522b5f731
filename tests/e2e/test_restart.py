"""Node restarts with intact, damaged and missing data, and a second start on the same directory."""

import shutil
import signal
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv.client.direct import Unreachable
from raftkv.errors import ReplyError
from raftkv_cli.commands.wal import inspect_log
from raftkv_cli.devcluster.writers import Writers
from raftkv_cli.main import main
from tests.e2e.acknowledged_writes import check_all, write_more
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import MakeCluster

COMPACT_OFTEN = ("--compact-entries", "100", "--log-format", "json")


def fill(cluster: Cluster, count: int) -> dict[str, str]:
    """Write `count` keys and more, each acknowledged."""
    with Writers([cluster.address(name) for name in cluster.running()], 4) as writers:
        write_more(cluster, writers, count)
    return writers.acknowledged()


@pytest.mark.long
def test_a_follower_that_was_killed_catches_up(cluster: Cluster) -> None:
    """A follower killed and started again holds what was written before, meanwhile and after."""
    [follower, *_] = cluster.followers()
    written = fill(cluster, 100)
    cluster.kill(follower)
    written |= {f"meanwhile {key}": value for key, value in written.items()}
    leader = cluster.wait_for_leader()
    with cluster.connect(leader) as connection:
        connection.pipeline([("SET", key, value) for key, value in written.items()])
    cluster.start(follower)
    cluster.wait_until_equal()
    key, value = next(reversed(written.items()))
    assert cluster.read_locally(follower, key) == value.encode()
    check_all(cluster, written)


@pytest.mark.long
def test_a_cluster_that_lost_power_has_everything(cluster: Cluster) -> None:
    """SIGKILL of all nodes at once under load, three times: after each restart every acknowledged write is there."""
    written: dict[str, str] = {}
    for round_ in range(3):
        with Writers([cluster.address(name) for name in cluster.names], 4) as writers:
            write_more(cluster, writers, 150)
            cluster.kill(*cluster.names)
            for name in cluster.names:
                cluster.start(name)
            write_more(cluster, writers, 20)
        written |= writers.acknowledged()
        cluster.wait_until_equal()
        check_all(cluster, written)
        with cluster.connect("n1") as connection:
            connection.pipeline(
                [("SET", f"round {round_} {key}", value) for key, value in writers.acknowledged().items()]
            )
        written = {f"round {round_} {key}": value for key, value in writers.acknowledged().items()}


@pytest.mark.long
def test_a_data_directory_has_one_owner(cluster: Cluster) -> None:
    """A second process on a data directory that is in use ends with exit code 1 and says why; the first does not notice."""
    owner = cluster.process("n1")
    second = cluster.nodes.start("n1")
    assert second.wait(30) == 1
    assert "another process" in cluster.log("n1")
    cluster.nodes.running["n1"] = owner
    assert owner.exit_code is None
    assert cluster.redis("n1").set("k", "v") is True


@pytest.mark.simulated
def test_a_wiped_node_does_not_count(cluster: Cluster) -> None:
    """A node that comes back under its name with an empty directory gets the data, and its acknowledgement makes no quorum."""
    leader = cluster.wait_for_leader()
    wiped, other = cluster.followers()
    written = fill(cluster, 50)
    cluster.kill(wiped)
    shutil.rmtree(cluster.data_dir(wiped))
    cluster.start(wiped)
    key, value = next(iter(written.items()))
    cluster.wait(f"{wiped} to get the data back", lambda: holds(cluster, wiped, key, value))
    cluster.kill(other)
    cluster.wait("writes to be refused without a quorum that counts", lambda: refusal(cluster, leader) == "CLUSTERDOWN")
    cluster.start(other)
    cluster.wait_for_leader()
    check_all(cluster, written)


def holds(cluster: Cluster, name: str, key: str, value: str) -> bool:
    """Whether the node `name` serves, from its own state, `value` for `key`."""
    try:
        return cluster.read_locally(name, key) == value.encode()
    except ReplyError, Unreachable:
        return False


def refusal(cluster: Cluster, name: str) -> str | None:
    """The code with which the node `name` refuses a write now; None if it takes it."""
    try:
        with cluster.connect(name) as connection:
            connection.call("SET", "refusal", "1")
    except ReplyError as error:
        return error.code
    return None


def wait_for_compaction(cluster: Cluster, name: str) -> None:
    """Write until the log of the node `name` no longer begins at its beginning."""

    def cut() -> bool:
        fill(cluster, 50)
        return inspect_log(cluster.data_dir(name)).begin.index > 0

    cluster.wait(f"the log of {name} to be cut", cut)


@pytest.mark.long
def test_a_lost_state_store_is_restored_from_a_snapshot(make_cluster: MakeCluster) -> None:
    """A node whose state directory was deleted, and whose log no longer begins at the beginning, gets a snapshot and is whole again."""
    cluster = make_cluster(extra=COMPACT_OFTEN)
    [follower, *_] = cluster.followers()
    written = fill(cluster, 300)
    wait_for_compaction(cluster, follower)
    cluster.kill(follower)
    shutil.rmtree(cluster.data_dir(follower) / "state")
    cluster.start(follower)
    cluster.wait_until_equal()
    assert '"snapshot_installed"' in cluster.log(follower)
    assert all(cluster.read_locally(follower, key) == value.encode() for key, value in list(written.items())[-20:])
    check_all(cluster, written)


@pytest.mark.long
def test_a_follower_behind_the_log_gets_a_snapshot(make_cluster: MakeCluster) -> None:
    """A follower that was away until the others had cut their logs behind it catches up by a snapshot."""
    cluster = make_cluster(extra=COMPACT_OFTEN)
    leader = cluster.wait_for_leader()
    [follower, *_] = cluster.followers()
    cluster.kill(follower)
    written = fill(cluster, 300)
    wait_for_compaction(cluster, leader)
    cluster.start(follower)
    cluster.wait_until_equal()
    assert '"snapshot_installed"' in cluster.log(follower)
    cluster.kill(leader)
    cluster.wait_for_leader(but_not=leader)
    check_all(cluster, written)


def wait_for_rest(cluster: Cluster) -> None:
    """Wait until all nodes hold the same state, and each log says of its last group that it is durable. Before that, corruption there cannot
    be told from a write that a crash interrupted, and the node would be suspect and have nothing to repair. No client may write
    meanwhile."""
    cluster.wait_until_equal()

    def all_sealed() -> bool:
        return all(inspect_log(cluster.data_dir(name)).segments[-1].sealed for name in cluster.names)

    cluster.wait("all logs to be sealed", all_sealed)


def corrupt_value(cluster: Cluster, name: str, value: str) -> None:
    """Let the node `name`, which does not run, find a bit of its log flipped where `value` was written, in a log that is at rest."""
    [segment] = sorted((cluster.data_dir(name) / "wal").glob("*.log"))
    last = inspect_log(cluster.data_dir(name)).last
    flip_a_bit(segment, segment.read_bytes().index(value.encode()))
    report = inspect_log(cluster.data_dir(name))
    assert report.problem is not None
    assert report.problem.file.endswith(segment.name)
    assert report.last == last  # nothing ends before the corruption: it is known to have been durable


def wait_for_repair(cluster: Cluster, name: str) -> None:
    """Wait until the node `name`, whose log is corrupt, can ask another."""

    def asks() -> bool:
        _, found, after = cluster.log(name).rpartition("log_corrupt")
        return bool(found) and "peer_connected" in after

    cluster.wait(f"{name} to be in repair", asks)


@pytest.mark.long
def test_log_corruption_is_repaired_from_the_other_nodes(cluster: Cluster) -> None:
    """A bit that flipped in the middle of a node's log: the node gets the entry from the others, and its log is what it was."""
    [follower, *_] = cluster.followers()
    written = fill(cluster, 200)
    wait_for_rest(cluster)
    cluster.kill(follower)
    corrupt_value(cluster, follower, list(written.values())[100])
    cluster.start(follower)
    cluster.wait_until_equal()
    assert "log_corrupt" in cluster.log(follower)
    assert "log_repaired" in cluster.log(follower)
    assert "suspect" not in cluster.log(follower)
    cluster.kill(follower)
    assert inspect_log(cluster.data_dir(follower)).problem is None
    cluster.start(follower)
    leader = cluster.wait_for_leader()
    cluster.wait_until_equal()
    cluster.kill(leader)
    cluster.wait_for_leader(but_not=leader)
    check_all(cluster, written)


@pytest.mark.simulated
def test_corruption_that_the_state_covers_needs_no_other_node(make_cluster: MakeCluster) -> None:
    """A node that stopped in order has everything in its state, so its log begins after that; also when it is all alone; it says
    that it found corruption."""
    cluster = make_cluster(count=1)
    written = fill(cluster, 200)
    cluster.process("n1").signal(signal.SIGTERM)
    assert cluster.process("n1").wait(30) == 0
    corrupt_value(cluster, "n1", list(written.values())[100])
    cluster.start("n1")
    cluster.wait_for_leader()
    assert cluster.log("n1").count("corruption_found") == cluster.log("n1").count("corrupt_entries_discarded") == 1
    check_all(cluster, written)


@pytest.mark.simulated
def test_recover_works_despite_corruption_that_the_state_covers(make_cluster: MakeCluster) -> None:
    """A start would pass over this corruption, and so does `raftkv recover`: an operator who needs it has no other node that could help."""
    cluster = make_cluster(count=1)
    written = fill(cluster, 200)
    cluster.process("n1").signal(signal.SIGTERM)
    assert cluster.process("n1").wait(30) == 0
    corrupt_value(cluster, "n1", list(written.values())[100])
    directory = str(cluster.data_dir("n1"))
    result = CliRunner().invoke(main, ["recover", "--data-dir", directory, "--cluster-name", "raftkv"])
    assert result.exit_code == 0, result.output
    cluster.start("n1")
    cluster.wait_for_leader()
    check_all(cluster, written)


@pytest.mark.simulated
def test_corruption_in_all_copies_makes_the_nodes_wait(cluster: Cluster) -> None:
    """No node serves or drops the entry, and all continue once one copy is restored."""
    written = fill(cluster, 200)
    wait_for_rest(cluster)
    cluster.kill(*cluster.names)
    value = list(written.values())[100]
    for name in cluster.names:
        corrupt_value(cluster, name, value)
        cluster.start(name)
    for name in cluster.names:
        wait_for_repair(cluster, name)
    assert cluster.status() is None
    assert cluster.running() == cluster.names
    cluster.process("n1").signal(signal.SIGTERM)
    assert cluster.process("n1").wait(30) == 0
    [segment] = sorted((cluster.data_dir("n1") / "wal").glob("*.log"))
    payload = bytes([value.encode()[0] ^ 1]) + value.encode()[1:]
    flip_a_bit(segment, segment.read_bytes().index(payload))
    cluster.start("n1")
    cluster.wait_for_leader()
    cluster.wait_until_equal()
    check_all(cluster, written)


@pytest.mark.long
def test_a_majority_in_repair_waits_for_the_node_that_has_the_entry(cluster: Cluster) -> None:
    """Two nodes miss an entry that only the third has, which stands still: they wait for it, and serve again with it."""
    leader = cluster.wait_for_leader()
    [one, other] = [name for name in cluster.names if name != leader]
    written = fill(cluster, 200)
    wait_for_rest(cluster)
    cluster.kill(one, other)
    value = list(written.values())[100]
    corrupt_value(cluster, one, value)
    corrupt_value(cluster, other, value)
    cluster.process(leader).signal(signal.SIGSTOP)
    cluster.start(one)
    cluster.start(other)
    wait_for_repair(cluster, one)
    wait_for_repair(cluster, other)
    assert "log_repaired" not in cluster.log(one)
    cluster.process(leader).signal(signal.SIGCONT)
    cluster.wait_until_equal()
    check_all(cluster, written)


@pytest.mark.simulated
def test_a_node_in_repair_exits_when_a_new_cluster_was_forced_without_it(cluster: Cluster) -> None:
    """A node that was thought to be lost comes back with corruption in its log. Nobody is left who would give it the entry."""
    written = fill(cluster, 50)
    wait_for_rest(cluster)
    cluster.kill(*cluster.names)
    directory = str(cluster.data_dir("n1"))
    result = CliRunner().invoke(main, ["recover", "--data-dir", directory, "--cluster-name", "raftkv"])
    assert result.exit_code == 0, result.output
    corrupt_value(cluster, "n2", list(written.values())[25])
    cluster.start("n1")
    assert cluster.start("n2").wait(30) == 0
    assert "log_corrupt" in cluster.log("n2")
    assert "was recreated without it, in epoch 1" in cluster.log("n2")


@pytest.mark.simulated
def test_corrupt_log_metadata_stops_the_node(cluster: Cluster) -> None:
    """Where not even what is lost can be told, the node refuses to start and names the file; the others serve on."""
    [follower, *_] = cluster.followers()
    written = fill(cluster, 200)
    cluster.wait_until_equal()
    cluster.kill(follower)
    [segment] = sorted((cluster.data_dir(follower) / "wal").glob("*.log"))
    flip_a_bit(segment, 4096 + 20)  # the record of the first group
    assert cluster.start(follower).wait(30) == 1
    assert segment.name in cluster.log(follower)
    check_all(cluster, written)


def flip_a_bit(path: Path, offset: int) -> None:
    """Change one bit of the byte at `offset`, as a disk might."""
    with path.open("r+b") as file:
        file.seek(offset)
        [byte] = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


@pytest.mark.simulated
def test_a_directory_of_another_node_is_refused(cluster: Cluster) -> None:
    """A node started on the data directory of another ends with exit code 1 and does not take its place."""
    mine, other = cluster.followers()
    cluster.kill(mine, other)
    shutil.rmtree(cluster.data_dir(mine))
    shutil.copytree(cluster.data_dir(other), cluster.data_dir(mine))
    assert cluster.start(mine).wait(30) == 1
    assert mine in cluster.log(mine)
