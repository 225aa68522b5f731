"""A first transaction at a node that has neither data nor a leader waits for both."""

import shutil
from contextlib import ExitStack

import pytest

import raftkv
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]


@pytest.mark.parametrize("shares_client", [True, False])
def test_it_is_unavailable_until_there_is_a_leader(shares_client):
    """The second client knows the cluster from another node, and must not take the empty node for a stranger."""
    with Cluster() as cluster, ExitStack() as stack:
        cluster.client.set("k", 1)
        empty = next(node for node in cluster.nodes if node is not cluster.leader)
        cluster.kill(empty)
        cluster.partition(empty)
        shutil.rmtree(empty._settings.data_dir)
        empty.start(serving=False)
        client = stack.enter_context(raftkv.connect(empty.url))
        counter = raftkv.ReplicatedCounter(client if shares_client else cluster.leader, "n")
        with pytest.raises(raftkv.Unavailable):
            client.within(0.3).transact(lambda t: counter.using(t).add(), timeout=0.3)
        cluster.heal()
        assert client.transact(lambda t: counter.using(t).add(), timeout=DEADLINE_SECONDS) == 1
