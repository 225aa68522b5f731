"""Running nodes return no kept reply from before a rewind, a snapshot or a restore."""

import contextlib
import random

import pytest

from raftkv.errors import ReplyError
from raftkv.testing import Cluster
from tests.admin.history.commands import position, run
from tests.backup.restored_nodes import restored
from tests.kv.collection_requests import READS, fresh_replies, random_write
from tests.objects.conftest import eventually, node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


def write(client, rng, count=100):
    for _ in range(count):
        with contextlib.suppress(ReplyError):
            client.execute(*random_write(rng, expiries=False).split())


def replies(client):
    found = []
    for read in READS:
        try:
            found.append(client.execute(*read.split()))
        except ReplyError as error:
            found.append(str(error))
    return found


def checked_replies(client):
    """Return the fresh replies. The node gives the same ones three times, and so keeps them."""
    with fresh_replies():
        fresh = replies(client)
    for _ in range(3):
        assert replies(client) == fresh
    return fresh


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(3))
def test_kept_replies_equal_fresh_ones_across_a_rewind_and_a_restore(seed, tmp_path):
    rng = random.Random(seed)
    with node_at(None) as node:
        write(node.client, rng)
        earlier, then = checked_replies(node.client), position(node)
        run(node, "backup", "create", tmp_path / "backup")
        write(node.client, rng)
        assert checked_replies(node.client) != earlier
        run(node, "rewind", "--to", then, "--key", "*", "--delete-new", "--yes")
        assert checked_replies(node.client) == earlier
        write(node.client, rng)
        checked_replies(node.client)
    with restored(tmp_path / "backup", tmp_path / "restored") as successor:
        assert checked_replies(successor.client) == earlier
        write(successor.client, rng)  # these entries reuse the revisions of the lost ones
        checked_replies(successor.client)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(3))
def test_kept_replies_equal_fresh_ones_across_a_snapshot(seed):
    rng = random.Random(seed)
    with Cluster(compact_entries=10) as cluster:
        leader = cluster.leader
        follower = next(node for node in cluster.nodes if node is not leader)

        def replica_has(read):
            return lambda node: node.on_loop(lambda assembly: read(assembly.replica)).result()

        machine, log_begin = replica_has(lambda one: one.machine), replica_has(lambda one: one.raft.log.begin.index)
        write(cluster.client, rng)
        earlier, replaced = checked_replies(follower.client), machine(follower)
        cluster.partition(follower)
        missed = replaced.applied_index + 10

        def is_compacted():
            write(leader.client, rng, 20)
            return all(log_begin(node) > missed for node in cluster.nodes if node is not follower)

        eventually(is_compacted)
        cluster.heal()
        eventually(lambda: machine(follower) is not replaced)
        assert checked_replies(follower.client) == checked_replies(leader.client) != earlier


def test_a_program_that_changes_a_result_changes_no_kept_reply():
    with node_at(None) as node:
        node.client.rpush("list", *"abc")
        for _ in range(4):
            found = node.client.execute("LRANGE", "list", 0, -1)
            assert found == [b"a", b"b", b"c"]
            found.clear()
