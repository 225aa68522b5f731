"""`Cluster.end_lease`."""

import asyncio

import pytest

import raftkv
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS


@pytest.mark.parametrize("by_id", [False, True])
def test_its_keys_are_gone_and_its_holder_knows(cluster, by_id):
    registry = raftkv.Registry(cluster.client)
    with raftkv.Lease(cluster.nodes[0], ttl=3600) as lease, raftkv.Lease(cluster.client, ttl=3600) as other:
        registry.put("alive/a", "", lease=lease)
        registry.put("alive/b", "", lease=other)
        cluster.end_lease(lease.id if by_id else lease)
        assert [entry.key for entry in registry.range("alive/")] == ["alive/b"]
        assert (lease.gone.is_set(), other.lost.is_set()) == (True, False)


def test_a_name_means_the_oldest_holder(cluster):
    first, second = (raftkv.Semaphore(cluster.client, "pool", 2, ttl=3600) for _ in range(2))
    first.acquire()
    with second:
        cluster.end_lease("pool")
        assert (first.lost.is_set(), second.lost.is_set()) == (True, False)
    first.release()
    with pytest.raises(raftkv.InvalidRequest):
        cluster.end_lease("pool")
    with pytest.raises(raftkv.InvalidSettings):
        cluster.end_lease(first)


def test_an_asyncio_holder_notices_without_waiting_for_its_renewal(cluster):
    async def hold():
        async with raftkv.aio.Lease(cluster.url, ttl=3600) as lease:
            cluster.end_lease(lease)
            return await asyncio.wait_for(lease.gone.wait(), DEADLINE_SECONDS)

    assert asyncio.run(hold())


def test_a_lease_with_the_same_id_in_another_cluster_goes_on(cluster):
    with Cluster(1) as other, raftkv.Lease(other.client) as theirs, raftkv.Lease(cluster.client) as ours:
        assert ours.id == theirs.id
        cluster.end_lease(ours)
        assert (ours.lost.is_set(), theirs.lost.is_set()) == (True, False)
