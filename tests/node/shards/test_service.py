"""The shard service: the decision on a split, the reports between groups, and what an operator may ask for."""

import pytest
from msgspec.structs import replace

from raftkv.codec.group_messages import Decision, Relay
from raftkv.errors import Busy, InvalidRequest, NotLeader
from raftkv.kv.acl.users import Summary, User, UserTable
from raftkv.kv.shards import steps
from raftkv.kv.shards.state import Group, GroupMember, Split
from raftkv.node.shards.admin import MAX_LAG_MS
from raftkv.node.shards.splitting import CLAIM_INTERVAL_MS, RETIRE_DELAY_MS
from raftkv.support.slots import HOME
from tests.kv.shards.machines import CUT, enabled, unsharded
from tests.node.shards.services import Host, replica_of, split, splitting
from tests.server.lua.scripting_leader import ADD_ONE, hold_dry_runs, settle
from tests.server.lua.scripting_leader import leader as scripting_leader


def next_message(sender, node="n1"):
    sender.run(1000)
    return sender.take(node)[-1]


def decisions(host, claim):
    host.service.received(claim)
    return [message for message in host.take("n4") if isinstance(message, Decision)]


def test_a_split_needs_no_timer():
    """Each message leads to the next step at once. Membership changes wait, and then the standby is removed."""
    parent, child = splitting()
    child.run()
    assert parent.service.obstacle_to_change() == child.service.obstacle_to_change() != ""
    assert parent.hear(child) == [steps.Release]
    assert child.hear(parent) == [steps.Open]
    assert parent.hear(child) == [steps.Learn]
    assert parent.service.status().groups == child.service.status().groups
    assert parent.service.status().split.outcome == "opened"
    assert parent.changes[0].removed == ("n4",)
    assert not parent.service.obstacle_to_change()


def test_the_slots_wait_for_every_member_of_the_child():
    """Without one member's acknowledgement the parent aborts at the deadline, and the child stops."""
    parent, child = splitting()
    child.peers["n5"].match = 0
    child.run()
    assert parent.hear(child) == parent.run(CUT.pause_ms - 1) == []
    assert parent.run(1) == [steps.Abort]
    child.peers["n5"].match = 1000
    child.run()
    assert parent.hear(child) == []
    assert child.hear(parent) == [steps.Retire]
    child.run(RETIRE_DELAY_MS)
    assert len(child.dismissals) == 1


def test_a_child_opens_although_the_answer_and_a_member_are_lost():
    """After RELEASE, a majority of the child is enough."""
    parent, child = splitting()
    child.run()
    parent.hear(child)
    parent.sent.clear()
    successor = Host(child.driver, ("n5", "n4"))
    successor.peers["n4"].match = 0
    successor.run(CLAIM_INTERVAL_MS)
    parent.hear(successor)
    assert successor.hear(parent) == [steps.Open]


def test_only_an_applied_decision_is_an_answer():
    """A proposed RELEASE, a state before CUT, the log of a later epoch and a suspended group give none."""
    parent, child = splitting()
    claim = next_message(child)
    assert not decisions(parent, claim)
    assert parent.proposed == [steps.Release("child")]
    for entries in range(claim.index):
        assert not decisions(Host(replica_of(parent, entries)), claim)
    restored = Host(replica_of(parent, claim.index - 1), epoch=1)
    restored.driver.write("set k v")
    assert not decisions(restored, claim)
    parent.run()
    assert decisions(parent, claim)[0].released_ms == parent.machine.clock_ms
    parent.driver.step(steps.Suspend(steps.RESTORED))
    assert not decisions(parent, claim)


@pytest.mark.parametrize("later", [steps.Disable(), replace(CUT, child="second")])
def test_a_late_claim_is_refused(later):
    """The parent still answers when its state no longer names the split, and the claim releases nothing."""
    parent, child = splitting()
    parent.run(CUT.pause_ms)
    parent.driver.step(later)
    assert [one.released_ms for one in decisions(parent, next_message(child))] == [None]
    assert parent.run() == []


def test_a_step_overtakes_a_dry_run():
    """The script runs again, on the state after the step, and takes effect once."""
    harness = scripting_leader()
    finish, proposer = hold_dry_runs(harness), harness.router.requests.proposer
    settle(harness, ADD_ONE)
    index = proposer.propose_step(steps.Enable(), harness.now_ms)
    finish()
    assert proposer.last_index == index
    harness.now_ms += 1000
    assert settle(harness) == []
    finish()
    assert settle(harness, "get n") == [1, b"1"]


def test_a_new_standby_with_an_old_name_stays():
    """Only the incarnation that CUT named is removed."""
    parent = Host(enabled(), standbys=("n4",))
    parent.driver.step(replace(CUT, members=(GroupMember("n4", 99, "n4:1"),)))
    assert parent.run(CUT.pause_ms) == [steps.Abort]
    assert not parent.changes


def test_a_lagging_replica_raises_no_alarm():
    """No prefix of the parent's log takes the child's report for an overlap, nor does the LEARN that it proposes."""
    parent, child = split()
    report = next_message(child)
    for entries in range(len(parent.driver.log)):
        lagging = Host(replica_of(parent, entries))
        lagging.service.received(report)
        assert not lagging.service.outage
        assert not any(parent.driver.step(step).suspended for step in lagging.proposed)


@pytest.mark.parametrize("entries", [2, 3], ids=["before enable", "before the split"])
def test_an_overlap_stops_a_node_before_any_entry(entries):
    """A follower stops and passes the report on. The leader suspends the group, and RESUME ends that."""
    parent, child = split()
    report, driver = next_message(child), replica_of(parent, entries)
    driver.pass_ms(1)
    follower, leader = Host(driver, ("n1", "n2"), leads=False), Host(driver, ("n2", "n1"))
    follower.service.received(replace(report, family=b"x" * len(report.family)))
    assert not follower.service.refusal
    follower.service.received(report)
    assert follower.service.refusal
    assert leader.hear(follower) == [steps.Learn]
    assert leader.service.status().suspended
    leader.service.admin.resume(steps.Resume(report.family, report.splits, (report.group,)))
    for host in (leader, follower):
        host.run()
        host.service.received(report)
        assert host.run() == []
        assert not host.service.outage


def test_a_restored_node_stops_before_it_leads():
    """Its clock is that of the backup, but the only voter cannot lag. It stays stopped during its election."""
    parent, child = split()
    restored = Host(replica_of(parent, 2), leads=False)
    restored.log_is_applied = True
    restored.service.received(next_message(child))
    restored.log_is_applied = False
    restored.run()
    assert restored.service.refusal


def test_hints_are_not_logged():
    """Leaders, health and users reach the other group at once. A delayed report changes nothing; reports expire."""
    parent, child = split()
    delayed = next_message(child)
    successor = Host(child.driver, ("n4", "n5"))
    successor.term, successor.users = 2, UserTable(Summary(7), (User(b"alice"),))
    del successor.health["n5"]
    successor.run()
    assert parent.hear(successor) == []
    parent.service.received(delayed)
    seen = parent.service.status().groups[1]
    assert (seen.term, seen.same_users, seen.nodes[1].online, seen.nodes[1].client) == (2, False, False, "n5:2")
    parent.users = replace(successor.users, summary=Summary(9))
    parent.run()
    assert parent.service.status().groups[1].same_users
    parent.run(3000)
    assert [group.serving for group in parent.service.status().groups] == [True, False]


def test_reports_stay_few_with_100_groups():
    """An idle leader reports to each node every 10 s, and sooner only to a node whose link has failed."""
    parent, _ = split()
    state = parent.machine.shards
    splits = tuple(Split(f"g{n}", "child", 16383 - n, 16383 - n) for n in range(99))
    groups = tuple(Group(one.child, (GroupMember("n1", 1, f"{one.child}:1"),), True) for one in splits)
    parent.driver.step(steps.Learn(state.family, splits, groups))
    parent.run()
    assert len(parent.take("n4")[-1].others) == 99
    parent.service.link_failed("g7:1")
    assert not any(parent.run(100) for _ in range(99))
    assert [address for address, _ in parent.sent] == ["g7:1"]
    parent.run(100)
    assert len(parent.sent) == 1 + 99 + 2


def test_a_message_is_relayed_to_one_node_of_the_right_group():
    """A node that has taken over the address of another group's node ignores it."""
    parent, child = split()
    heard = []
    child.service.on_relayed = lambda *message: heard.append(message)
    parent.service.relay(b"news", b"1")
    assert len(parent.sent) == 1
    child.hear(parent)
    child.service.received(Relay(parent.machine.shards.family, HOME, b"news", b"2"))
    assert heard == [(b"news", b"1")]


@pytest.mark.parametrize(
    ("names", "prepare", "error"),
    [
        (["n1"], repr, InvalidRequest),
        (["n9"], repr, InvalidRequest),
        (["n4", "n4"], repr, InvalidRequest),
        (["n4"], lambda host: host.health.pop("n4"), Busy),
        (["n4"], lambda host: host.health.update(n4=host.health["n1"]), InvalidRequest),
        (["n4"], lambda host: setattr(host.raft, "committed", 9000), Busy),
        (["n4"], lambda host: setattr(host.raft.membership, "index", 1001), Busy),
        (["n4"], lambda host: setattr(host, "role", None), NotLeader),
        (["n4"], lambda host: host.service.admin.split(0, 5, 4000, ["n4"]), Busy),
    ],
)
def test_a_split_is_refused(names, prepare, error):
    """It needs connected standbys that have caught up, and no other change in progress."""
    host = Host(enabled(), standbys=("n4",))
    prepare(host)
    before = list(host.proposed)
    with pytest.raises(error):
        host.service.admin.split(8192, 16383, 4000, names)
    assert host.proposed == before


def test_enable_needs_to_know_that_no_member_is_embedded():
    """A member that is down may be one."""
    host = Host(unsharded(), ("n1", "n2"))
    health = host.health.pop("n2")
    with pytest.raises(Busy, match="n2"):
        host.service.admin.enable()
    host.health["n2"] = replace(health, embedded=True)
    with pytest.raises(InvalidRequest, match="n2"):
        host.service.admin.enable()


def test_enable_does_not_wait_for_a_replaced_instance():
    host = Host(unsharded(), ("n1", "n2"))
    del host.health["n2"]
    host.versions.dispensable = lambda: {"n2"}
    host.service.admin.enable()
    assert len(host.proposed) == 1


def test_a_split_waits_for_a_standby_that_lags_by_few_but_slow_entries():
    """Otherwise writes would pause until the abort, and the standby would have to be emptied."""
    host = Host(enabled(), standbys=("n4",))
    host.health["n4"] = replace(host.health["n4"], applied=host.applied_index - 1)
    host.run()
    host.run(MAX_LAG_MS)
    with pytest.raises(Busy, match="caught up"):
        host.service.admin.split(8192, 16383, 4000, ["n4"])
    host.health["n4"] = replace(host.health["n4"], applied=host.applied_index)
    host.driver.write("set k v")
    host.run(1)
    host.service.admin.split(8192, 16383, 4000, ["n4"])
    assert host.run() == [steps.Cut]


@pytest.mark.parametrize("identity", [{"epoch": 1}, {"cluster_id": b"other"}])
def test_the_older_of_two_serving_copies_is_suspended(identity):
    """A copy that has not resumed disturbs neither the original nor the redirects to it."""
    parent, child = split()
    copy, state = Host(replica_of(child, None), ("n7",), **identity), child.machine.shards
    copy.driver.step(steps.Suspend(steps.RESTORED))
    parent.service.received(next_message(copy))
    assert parent.run() == child.hear(parent) == []
    assert parent.service.status().groups[1].leader == "n4"
    copy.driver.step(steps.Resume(state.family, state.splits, state.groups))
    parent.service.received(next_message(copy))
    parent.sent.clear()
    parent.service.received(old := next_message(child))
    assert child.hear(parent) == [steps.Suspend]
    assert parent.service.status().groups[1].leader == "n7"
    copy.service.received(old)
    assert copy.run() == []
