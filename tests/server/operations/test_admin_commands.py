"""How the leader translates an operator's membership commands into changes."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.admin.member_plan import change_of
from raftkv.raft.changes import Change, begin
from raftkv.raft.membership import View
from raftkv.raft.ready import PeerProgress, PeerState, Role
from raftkv.raft.types import Configuration, EntryId, Member
from raftkv.server.operations.admin_commands import AdminCommands

MEMBERS = Configuration(
    tuple(Member(f"n{number}", 10 + number, f"host:{number}") for number in (1, 2, 3, 4)),
    ("n1", "n2", "n3"),
    learners=("n4",),
    standbys=("n4",),
)


@pytest.mark.parametrize(("name", "votes"), [("n2", True), ("n4", False)])
def test_replacement_of_a_standby_is_a_standby(name: str, votes: bool) -> None:
    """A node that has lost its data is replaced by one that does what it did; the plan says the same."""
    proposed: list[Change] = []

    def propose(change: Change) -> EntryId:
        proposed.append(change)
        return EntryId(9, 1)

    raft = SimpleNamespace(
        role=Role.LEADER,
        membership=SimpleNamespace(index=5),
        view=View(MEMBERS),
        configuration=MEMBERS,
        progress=lambda: {name: PeerProgress(0, 1, PeerState.PROBE, True, False, 99)},
    )
    replica: Any = SimpleNamespace(raft=raft, propose_change=propose)
    reporter: Any = None
    commands = AdminCommands(replica, reporter, lambda node, value: True, None, None)
    assert commands.change(5, [("replace", name)]) == 9
    planned = begin(MEMBERS, change_of([("replace", name)], MEMBERS.standbys))
    for configuration in (begin(MEMBERS, proposed[0]), planned):
        assert name in configuration.learners
        assert (name not in configuration.standbys) is votes
