"""Which membership changes a leader refuses while a member's settings could create the cluster again."""

import pytest

from raftkv.codec.peer_messages import Health
from raftkv.errors import Busy, InvalidRequest
from raftkv.node.membership.initial_members import check_change
from raftkv.raft.changes import Change
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, Member

NEW = (Member("new", 9, "new:1"),)


def check(change, voters="a", standbys="", *, initial_members="a", reporting=None, is_ephemeral=False):
    """Each letter names a node. Only the last initial member can still create the cluster, and the others have no disk."""
    members = tuple(Member(name, 1, f"{name}:1") for name in sorted(voters + standbys))
    view = View(Configuration(members, tuple(voters), learners=tuple(standbys), standbys=tuple(standbys)))
    reports = {
        name: Health(
            (), 0, 0, False, "", initial_members=tuple(initial_members) if name == initial_members[-1:] else ()
        )
        for name in reporting or voters
    }
    check_change(view, change, reports, is_ephemeral=is_ephemeral, diskless=set(view.nodes) - set(initial_members))


def is_refused(*arguments, **facts):
    try:
        check(*arguments, **facts)
    except InvalidRequest:
        return True
    return False


@pytest.mark.parametrize("role", ["joining", "standbys"])
def test_an_unlisted_node_is_added_only_without_a_disk(role):
    change = Change(**{role: NEW})
    assert is_refused(change, "abc", initial_members="abc")
    assert not is_refused(change, "abc", initial_members="abc", is_ephemeral=True)
    assert not is_refused(change, "abc", initial_members="")


def test_a_listed_node_is_added_again_or_replaced():
    for voters in "ac", "abc":
        assert not is_refused(Change(joining=(Member("b", 9, "b:1"),)), voters, initial_members="abc")


def test_unlisted_voters_do_not_become_a_majority():
    assert not is_refused(Change(joining=NEW), is_ephemeral=True)
    assert is_refused(Change(joining=NEW), "ax", is_ephemeral=True)
    assert is_refused(Change(voters=(Member("y"),)), "ax", "y")
    assert is_refused(Change(removed=("a",)), "abxy", initial_members="ab")
    assert is_refused(Change(standbys=(Member("a"),)), "ax")


def test_the_successor_of_an_ephemeral_member_brings_no_disk():
    change = Change(standbys=(Member("x", 9),))
    assert is_refused(change, standbys="x")
    assert not is_refused(change, standbys="x", is_ephemeral=True)


def test_a_cluster_that_has_outgrown_its_settings_can_still_shrink():
    assert not is_refused(Change(removed=("z",)), "axyz")


def test_a_change_waits_for_the_reports_of_a_quorum():
    """The one member that forbids it may not have reported yet."""
    with pytest.raises(Busy):
        check(Change(joining=NEW), "abc", initial_members="abc", reporting="a")
