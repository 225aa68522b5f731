"""The data directories of real sharded nodes: restarts, loss, recovery, backups, history and space."""

import random
import signal
from contextlib import suppress

import msgspec
import pytest

import raftkv
from raftkv.backup.full.archive import write_backup
from raftkv.backup.full.manifest import Source
from raftkv.backup.history import protocol
from raftkv.backup.stores.location import locate
from raftkv.errors import InvalidRequest, InvalidSettings, ReplyError
from raftkv.kv.shards.state import ShardState
from raftkv.support.slots import HOME
from tests.node.shards.directories import (
    MOVES,
    STAYS,
    backups_in,
    reply,
    restore,
    resume,
    run,
    wait_for_value,
    wait_until_suspended,
    wipe,
)

pytestmark = pytest.mark.long


def query(cluster, name, request):
    with cluster.connect(name) as connection:
        return [item for page in protocol.Cursor(request).pages(connection.call) for item in page.items]


def place(cluster, name):
    return protocol.Place(cluster.status(name).node(name).applied)


def wait_for_sweep(cluster):
    for name in cluster.running():
        cluster.wait("the sweep", lambda name=name: cluster.shards(name).swept is None)


@pytest.fixture
def filled(make_sharded):
    def make(*options):
        cluster = make_sharded(1, options)
        for key in STAYS, MOVES:
            cluster.call("n1", "SET", key, "1")
        return cluster

    return make


def test_a_childs_nodes_restart_and_rejoin_with_their_first_command_line(filled):
    """No guard objects, and the parent refers a wiped node to its group, where it votes again."""
    cluster = filled()
    child = cluster.split(3)
    cluster.kill("n2", "n3")
    wipe(cluster, "n4")
    for name in cluster.groups[child]:
        cluster.start(name)
    cluster.wait("the advice", lambda: "raftkv member replace n4" in cluster.log("n4"))
    run("member", "replace", "n4", "--yes", "--server", cluster.address(cluster.leader(child)))
    cluster.kill("n2")
    wait_for_value(cluster, child, MOVES)
    assert [node.name for node in cluster.status("n1").nodes] == ["n1"]
    for event in "old_copy_suspected", "next_start_would_fail", "other_founding", "data_set_aside", "node_removed":
        assert not any(event in cluster.log(name) for name in cluster.names)


@pytest.mark.exhaustive
def test_the_nodes_of_an_aborted_split_rejoin_empty(filled):
    """They stop, replay the old CUT without forking, and can take part in the next split."""
    cluster = filled()
    names = cluster.add_standbys(2)
    cluster.process("n3").signal(signal.SIGSTOP)
    cluster.begin_split(names, pause_ms=500)
    cluster.wait("the abort", lambda: len(cluster.status("n1").nodes) == 1)
    cluster.process("n3").signal(signal.SIGCONT)
    cluster.wait("the standbys to stop", lambda: cluster.running() == ["n1"])
    for name in names:
        wipe(cluster, name)
        cluster.start(name)
    cluster.wait("the standbys", lambda: len(cluster.status("n1").nodes) == 3)
    wait_for_value(cluster, cluster.split(names), MOVES)


def test_groups_share_a_backup_location_and_come_back_suspended(filled, tmp_path):
    """A split makes both groups back up. A restored or recovered child then waits for `resume`."""
    cluster = filled("--backup-to", str(tmp_path / "backups"), "--backup-keep", "1")
    cluster.wait("the first backup", lambda: "backup_created" in cluster.log("n1"))
    child = cluster.split()
    cluster.wait("new backups", lambda: "backup_deleted" in cluster.log("n1") and "backup_created" in cluster.log("n2"))
    backups = backups_in(tmp_path / "backups")
    assert [shards.slots for shards in backups.values()] == [{HOME: (0, 8191), child: (8192, 16383)}] * 2

    restore(cluster, "n2", next(path for path, shards in backups.items() if shards.group == child))
    wait_until_suspended(cluster, "n2", MOVES)
    assert cluster.call("n1", "GET", STAYS) == b"1"
    resume(cluster, "n1", "n2")
    wait_for_value(cluster, child, MOVES)

    cluster.kill("n2")
    with (
        pytest.raises(InvalidSettings, match="embedded"),
        raftkv.Node(cluster.data_dir("n2"), **embedded(cluster, "n2")),
    ):
        pass
    join = cluster.nodes.spec("n1").peer
    with pytest.raises(InvalidSettings, match="embedded"), raftkv.Node(None, join=join, **embedded(cluster, "other")):
        pass

    assert "raftkv shard resume" in run("recover", "--data-dir", cluster.data_dir("n2"), "--cluster-name", "raftkv")
    cluster.start("n2")
    wait_until_suspended(cluster, "n2", MOVES)
    resume(cluster, "n1", "n2")
    wait_for_value(cluster, child, MOVES)


def embedded(cluster, name):
    return {"name": name, "client": None, "peer": cluster.nodes.spec("n2").peer}


@pytest.mark.exhaustive
def test_all_groups_are_restored_as_a_new_cluster(filled, tmp_path):
    """Each is suspended, and `resume` joins them again."""
    cluster = filled()
    child = cluster.split()
    run("backup", "create", tmp_path / "backup", "--server", cluster.address("n1"))
    for path, shards in backups_in(tmp_path / "backup").items():
        restore(cluster, name := cluster.groups[shards.group][0], path, "--new-cluster")
        wait_until_suspended(cluster, name, STAYS if shards.group == HOME else MOVES)
    resume(cluster, "n1", "n2")
    wait_for_value(cluster, HOME, STAYS)
    wait_for_value(cluster, child, MOVES)


@pytest.mark.exhaustive
@pytest.mark.parametrize("before_cut", [0, 1])
def test_a_parent_restored_to_before_the_release_yields_to_its_child(filled, tmp_path, before_cut):
    """A backup of a moment before or during CUT does not take the child's slots back."""
    cluster = filled()
    child = cluster.split()
    cluster.call("n2", "SET", MOVES, "2")
    state = msgspec.json.decode(cluster.call("n1", "RAFTKV.SHARD", "STATE"), type=tuple[ShardState, object, object])[0]
    source, *pages = query(cluster, "n1", protocol.ReadState(protocol.Place(state.attempt.index - before_cut)))
    location = locate(str(tmp_path / "backup"), what="backup")
    write_backup(location, msgspec.json.decode(source.data, type=Source), [page.data for page in pages], None)
    restore(cluster, "n1", tmp_path / "backup")
    wait_until_suspended(cluster, "n1", MOVES)
    resume(cluster, "n1", "n2")
    wait_for_value(cluster, HOME, STAYS)
    wait_for_value(cluster, child, MOVES, b"2")
    assert cluster.call("n1", "DBSIZE") == 1


@pytest.mark.exhaustive
def test_a_child_is_not_restored_beside_itself(filled, tmp_path):
    """The restore guard finds the running group, although the settings name only its parent."""
    cluster = filled("--backup-to", str(tmp_path / "backups"))
    child = cluster.split()
    cluster.wait("a backup", lambda: "backup_created" in cluster.log("n2"))
    (name,) = cluster.add_standbys()
    run("member", "remove", name, "--yes", "--server", cluster.address("n1"))
    backups = backups_in(tmp_path / "backups")
    restore(cluster, name, next(path for path, shards in backups.items() if shards and shards.group == child))
    cluster.wait("the refusal", lambda: f"n2 at {cluster.nodes.spec('n2').peer} belongs to" in cluster.log(name))
    assert cluster.call("n2", "GET", MOVES) == b"1"


def test_each_group_has_the_history_of_its_own_keys(filled):
    """The sweep is no change, and moments before the split are in the parent's backups."""
    cluster = filled()
    before = place(cluster, "n1")
    child = cluster.split()
    opened = place(cluster, "n2")
    wait_for_sweep(cluster)
    for name, moment, key in ("n1", before, STAYS), ("n2", opened, MOVES):
        cluster.call(name, "DEL", key)
        assert [change.key for change in query(cluster, name, protocol.PlanRewind(moment))[1:]] == [key.encode()]
        writes = query(cluster, name, protocol.ListWrites(protocol.Place(0)))
        assert {one for write in writes for one in getattr(write, "keys", ())} == {key.encode()}
    with pytest.raises(InvalidRequest, match="`raftkv backup create --at` on its parent, the group home"):
        query(cluster, "n2", protocol.PlanRewind(before))
    with pytest.raises(InvalidRequest, match=child):
        query(cluster, "n1", protocol.ReadHash(before, MOVES.encode()))
    source, *pages = query(cluster, "n1", protocol.ReadState(before))
    assert msgspec.json.decode(source.data, type=Source).shards.slots == {HOME: (0, 16383)}
    assert any(MOVES.encode() in page.data for page in pages)


def fill(cluster, count, size):
    """Write incompressible values, of which 40% will move."""
    rng = random.Random(1)
    with cluster.connect("n1") as connection:
        for number in range(count):
            keys = (f"{MOVES if number % 5 < 2 else STAYS}:{number}:{one}" for one in range(100))
            connection.call("MSET", *(word for key in keys for word in (key, rng.randbytes(size))))


def test_a_split_passes_at_the_quota_and_makes_room(filled):
    """Both groups accept writes again after their sweeps."""
    cluster = filled("--quota-bytes", str(16 << 20))
    with suppress(ReplyError):
        fill(cluster, 200, 1_000)  # writing until the refusal could store more than two groups have room for
    cluster.wait("the quota", lambda: "quota" in str(reply(cluster, "n1", "SET", STAYS, "1")))
    cluster.split()
    wait_for_sweep(cluster)
    for name, key in ("n1", STAYS), ("n2", MOVES):
        cluster.wait("room", lambda name=name, key=key: reply(cluster, name, "SET", key, bytes(1 << 20)) == b"OK")


@pytest.mark.exhaustive
@pytest.mark.parametrize("size", [1_000, 20_000])
def test_the_state_shrinks_after_the_sweep(filled, size):
    """That is so even if less than half of it has moved."""
    cluster, total = filled(), 30_000_000
    fill(cluster, total // size // 100, size)
    cluster.process("n1").ask_to_stop()  # flushes the state
    cluster.wait("the stop", lambda: not cluster.running())
    cluster.start("n1")
    cluster.split()

    def has_shrunk(name):
        with suppress(FileNotFoundError):
            files = cluster.data_dir(name).glob("state/gen-*/[0-9]*")  # the MANIFEST has up to 2 MiB of padding
            return sum(path.stat().st_size for path in files) < 0.7 * total

    cluster.wait("smaller states", lambda: all(map(has_shrunk, cluster.names)))


@pytest.mark.exhaustive
def test_a_split_with_lease_reads_waits_for_no_election_timeout(filled):
    """The timeout is longer than the pause, so waiting for it would abort the split. One standby forks late."""
    cluster = filled("--election-timeout-ms", "10000")
    run("member", "leases", "on", "--server", cluster.address("n1"))
    names = cluster.add_standbys(2)
    cluster.process("n3").signal(signal.SIGSTOP)
    child = cluster.begin_split(names, pause_ms=9_900)
    cluster.wait("the first campaign", lambda: "pre_candidate" in cluster.log("n2"))
    cluster.process("n3").signal(signal.SIGCONT)
    cluster.groups[child] = names
    wait_for_value(cluster, child, MOVES)
