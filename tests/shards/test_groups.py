"""Splits and the links between groups, with real processes."""

from __future__ import annotations

import pytest

from raftkv.errors import ReplyError
from raftkv.slots import HOME
from tests.shards.cluster import ShardedCluster

pytestmark = pytest.mark.long


def test_each_group_serves_its_slots_with_its_own_members(two_groups: ShardedCluster) -> None:
    """Every node, followers included, knows the slots, members and leader of both groups."""
    cluster, (_, child) = two_groups, two_groups.groups
    key = cluster.key_of(child)
    assert cluster.call(cluster.leader(child), "SET", key, "1") == b"OK"
    with pytest.raises(ReplyError) as refusal:
        cluster.call(cluster.leader(), "SET", key, "2")
    assert refusal.value.code == "MOVED"
    for name in cluster.names:
        groups = cluster.status(name).shards.groups
        assert [(one.name, one.first, one.last) for one in groups] == [(HOME, 0, 8191), (child, 8192, 16383)]
        assert [node.client for one in groups for node in one.nodes] == list(map(cluster.address, cluster.names))
    cluster.wait("the standbys' removal", lambda: [node.name for node in cluster.status("n1").nodes] == ["n1", "n2"])
