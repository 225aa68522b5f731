"""The counts of elections and leader changes."""

import pytest

from raftkv.node.replica.statistics import ReplicaStatistics
from raftkv.raft.ready import Role, RoleChange


@pytest.mark.parametrize(
    ("changes", "counted"),
    [
        ([(Role.FOLLOWER, 4, None), (Role.PRE_CANDIDATE, 4, None), (Role.FOLLOWER, 4, "n2")], 0),
        ([(Role.FOLLOWER, 4, None), (Role.FOLLOWER, 5, "n2")], 1),
        ([(Role.CANDIDATE, 5, None), (Role.LEADER, 5, "n1")], 1),
        ([(Role.LEADER, 5, "n1")], 1),
    ],
)
def test_a_restart_is_a_leader_change_only_if_the_term_is_new(changes, counted):
    statistics = ReplicaStatistics()
    for role, term, leader in changes:
        statistics.role_changed(RoleChange(role=role, term=term, leader=leader), 0)
    assert statistics.leader_changes == counted
