"""A recovery in a cluster whose upgrade is not finished. tests/node/replica/test_versions.py has the leader's side."""

from unittest import mock

from raftkv.raft.types import Configuration
from raftkv.server.recovery.record import Record, Stage
from raftkv.server.recovery.requests import RecoveryRequests


def test_the_version_waits_for_the_awaited_nodes_before_the_node_starts():
    io, requests = mock.Mock(), RecoveryRequests(*(mock.Mock() for _ in range(7)))
    requests._file.record = Record(mock.Mock(id=io.network.info.cluster_id, awaited=("n1", "n2")), Stage.ENTERED)
    io.node.votes.kept.return_value = 0
    with mock.patch.object(requests, "_follow"):
        requests.attach(io)
    for voters, awaited in (("n1",), ["n2"]), (("n1", "n2"), []):
        io.node.replica.raft.membership.at.return_value = mock.Mock(
            Configuration, voters=voters, outgoing=(), standbys=()
        )
        assert io.node.replica.versions.awaited() == awaited
