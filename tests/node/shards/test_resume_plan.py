"""The plan of `raftkv shard resume`, applied to bare states."""

from itertools import product
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftkv.errors import InvalidRequest
from raftkv.kv.shards import steps
from raftkv.kv.shards.state import Group, GroupMember, Phase, ShardState
from raftkv.node.shards.resume import GroupState, plan_resume
from raftkv.raft.types import Member
from raftkv.server.startup.referral import referral_for
from raftkv.support.slots import SLOTS

AT = steps.Context(1, 1, b"family")
WHOLE = ShardState(b"family")


def split(parent, name, first, last):
    """Return the parent at CUT and after RELEASE, and the child while it waits and after OPEN."""
    cut = steps.Cut(name, first, last, (GroupMember(name, 1, "old"),), 1).after(parent, AT)
    released = steps.Learn(b"family", (), (Group(name, (), True),)).after(steps.Release(name).after(cut, AT), AT)
    waiting = steps.Fork(name, Group(parent.group, ())).after(cut, AT)
    return cut, released, waiting, steps.Open(name, 1).after(waiting, AT)


CUT, RELEASED, WAITING, OPENED = split(WHOLE, "a", 8192, 16383)


def serving(state):
    record = Group(state.group, (GroupMember(state.group, 2, "new"),), bool(state.slots), 2)
    return {state.group: GroupState(state, record, b"new " + state.group.encode())}


def restored(*states, new_cluster=False):
    changes = {"family": b"", "groups": ()} if new_cluster else {}
    return {one.group: serving(replace(one, suspended=steps.RESTORED, **changes))[one.group] for one in states}


def resume(found, gone=(), limit=None):
    """Return the states after the first `limit` steps of the plan."""
    plan, found = plan_resume(found, gone), dict(found)
    planned = [(name, steps.Suspend("wrong")) for name in plan.suspend]
    planned += [(name, steps.Retire(name)) for name in plan.retire] + [(name, plan.step) for name in plan.resume]
    for name, step in planned[:limit]:
        found[name] = replace(found[name], stored=step.after(found[name].state, AT))
    return found


def owners(found):
    return {name: one.state.slots for name, one in found.items() if not one.state.refusal}


def test_backups_of_any_moments_give_each_slot_one_owner_however_often_the_run_stops():
    """Home splits twice and its first child once. An open group always survives."""
    second, third = split(RELEASED, "b", 4096, 8191), split(OPENED, "c", 12288, 16383)
    moments = [WHOLE, CUT, RELEASED, *second[:2]], [WAITING, OPENED, *third[:2]], second[2:], third[2:]
    for *states, new_cluster in product(*moments, (False, True)):
        found = restored(*states, new_cluster=new_cluster)
        result = owners(resume(found))
        ranges = sorted(result.values(), key=lambda slots: slots.start)
        assert [0, *(one.stop for one in ranges)] == [*(one.start for one in ranges), SLOTS]
        assert {one.group for one in states if one.slots} <= result.keys()
        for _ in states:
            found = resume(found, limit=1)
        assert owners(found) == result


def test_a_waiting_child_opens_only_after_release():
    """Otherwise it retires, before its parent serves."""
    assert owners(resume(restored(RELEASED, WAITING))) == {"home": range(8192), "a": range(8192, SLOTS)}
    for parent in WHOLE, CUT:
        found = resume(restored(parent, WAITING), limit=1)
        assert (found["a"].state.phase, owners(found)) == (Phase.RETIRED, {})
        assert owners(resume(found)) == {"home": range(SLOTS)}


def test_every_known_group_is_needed():
    """The child of an undecided split may have opened."""
    for state in CUT, RELEASED, WAITING, OPENED:
        with pytest.raises(InvalidRequest, match="--without"):
            plan_resume(restored(state))


def test_a_parent_keeps_the_slots_of_a_lost_child_unless_it_has_released_them():
    """A group that still runs cannot be declared gone."""
    assert owners(resume(restored(CUT), ["a"])) == {"home": range(SLOTS)}
    assert owners(resume(restored(RELEASED), ["a"])) == {"home": range(8192)}
    assert plan_resume(restored(RELEASED), ["a"]).unserved == ("a",)
    with pytest.raises(InvalidRequest, match="still running"):
        plan_resume(restored(CUT, OPENED), ["a"])


def test_the_operator_chooses_between_overlapping_children():
    """Home forgot its first child, and split again."""
    _, parent, _, other = split(WHOLE, "b", 12000, 16383)
    with pytest.raises(InvalidRequest, match="both own the slots 12000-16383"):
        plan_resume(restored(parent, OPENED, other))
    assert owners(resume(restored(parent, OPENED), ["b"])) == {"home": range(8192), "a": range(8192, SLOTS)}
    assert owners(resume(restored(parent, other), ["a"])) == {"home": range(12000), "b": range(12000, SLOTS)}


def test_a_serving_group_is_touched_only_if_its_map_is_wrong():
    """A split that is in progress is left to the groups."""
    assert plan_resume(serving(RELEASED) | restored(OPENED)).resume == ("a",)
    assert plan_resume(serving(WHOLE) | restored(OPENED)).suspend == ("home",)
    for parent in WHOLE, CUT:
        with pytest.raises(InvalidRequest, match="not decided"):
            plan_resume(serving(parent) | serving(WAITING))


def test_groups_of_different_clusters_are_refused():
    """A copy for a drill never joins the original."""
    with pytest.raises(InvalidRequest, match="--new-cluster"):
        plan_resume(serving(RELEASED) | restored(OPENED, new_cluster=True))
    with pytest.raises(InvalidRequest, match="different clusters"):
        plan_resume(restored(RELEASED, replace(OPENED, family=b"other")))


def test_the_members_that_a_restore_has_lost_stay_with_their_youngest_group():
    """An old backup of another group lists n5 at home. Both groups would otherwise refer it to each other."""
    n5, n2 = GroupMember("n5", 5, "n5:1"), GroupMember("n2", 2, "n2:1")
    home = replace(RELEASED, groups=(Group("a", (n5,), True),))
    child = replace(OPENED, groups=(Group("home", (n2, n5), True),))
    found = resume(restored(home, child))

    def referral(group, member, own=()):
        return referral_for(SimpleNamespace(node=member.name, peer_address=member.peer), found[group].state, own)

    assert referral("home", n5)[0] == referral("a", n2)[0] == "new"
    assert referral("a", n5) == referral("home", n5, [Member("n5", 6, "n5:1")]) == ()
