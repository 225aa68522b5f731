"""What a node says about members that are missing: while it waits for them, and when one of them is to lead."""

from types import SimpleNamespace

import pytest

from raftkv.errors import InvalidRequest
from raftkv.raft import Role
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, Member
from raftkv.server.operations.admin_commands import AdminCommands
from raftkv.server.reports.waiting import waiting_for


def raft(incarnation, leader=None):
    names = ("n1", "n2", "n3")
    view = View(Configuration(tuple(Member(name, incarnation, f"{name}:1") for name in names), names))
    return SimpleNamespace(node="n1", leader=leader, view=view, role=Role.LEADER)


def test_a_new_cluster_waits_for_all_and_a_formed_one_for_a_majority():
    """The missing members are named with their addresses."""
    assert waiting_for(raft(0), {"n2"}.__contains__).startswith("waiting for n3 at n3:1: a new cluster")
    assert waiting_for(raft(1), {"n2"}.__contains__) == ""
    assert waiting_for(raft(1), set().__contains__).endswith("needs 2 of the 3 voters")


def test_no_transfer_to_a_dead_node_begins():
    """It would hold up all writes for an election timeout."""
    begun, obstacles = [], {"n2": "is unreachable", "n3": ""}
    replica = SimpleNamespace(raft=raft(1, "n1"), transfer_leadership=begun.append)
    commands = AdminCommands.__new__(AdminCommands)
    commands._replica, commands._reporter = replica, SimpleNamespace(obstacle_to_leading=obstacles.get)
    with pytest.raises(InvalidRequest, match="n2 is unreachable"):
        commands.transfer("n2")
    commands.transfer(None)
    obstacles["n3"] = "is unreachable"
    with pytest.raises(InvalidRequest):
        commands.transfer(None)
    assert begun == [None]
