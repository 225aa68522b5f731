"""A sorted set that release 0.1.0 wrote gets its rank index after the upgrade."""

import pytest

from raftkv.kv.rows.encoding import RANKS_ROW
from raftkv.sim.checkers.ranks import check_indexes
from raftkv.storage.state.rocksdb import RocksEngine
from tests.compat.nodes import NodeProcess, wait_until
from tests.compat.release import HistoryMissing, Release

pytestmark = pytest.mark.exhaustive
MEMBERS = 40_000


def test_an_idle_node_indexes_the_sets_of_the_release(tmp_path):
    """Without any write from a client, the leader proposes entries until the set is indexed, and then stops."""
    try:
        release = Release(tmp_path / "release")
    except HistoryMissing as error:
        pytest.skip(str(error))
    with NodeProcess(tmp_path) as node:
        options = ("--cluster", f"{node.name}={node.peer}")
        node.start(*options, release=release)
        node.wait_until_serving()
        for start in range(0, MEMBERS, 5_000):
            node.call("ZADD scores " + " ".join(f"{number} m{number}" for number in range(start, start + 5_000)))
        before = node.own_status()["applied"]
        node.stop()
        node.start(*options)
        wait_until("the migration", lambda: node.call("PING") and node.own_status()["applied"] >= before + 11)
        assert node.call("ZRANK scores m20000") == 20_000
        node.stop()
    [generation] = node.data_dir.glob("state/gen-*")
    with RocksEngine(generation.parent).inspect(generation.name) as rows:
        assert rows.get(RANKS_ROW) is None
        check_indexes(rows, 128)
