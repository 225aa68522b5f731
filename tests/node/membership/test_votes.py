"""With the setting `voters`, a cluster keeps that many voters while nodes come and go."""

import itertools

import pytest

from raftkv.codec.attendance import MemberKind
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.membership.attendance import MISSING_MS
from raftkv.node.membership.votes import reassign
from raftkv.node.shutdown import HANDOVER_TIMEOUT_MS
from raftkv.raft.changes import Change
from raftkv.raft.types import Member
from tests.node.membership.scene import running

DISK = MemberKind.JOINED
FIRST = ("n1", "n2", "n3")


def follower_of(scene):
    return next(scene.nodes[name] for name in scene.configuration.voters if scene.nodes[name] is not scene.leader)


def test_the_rule_approaches_the_wanted_number_and_never_passes_it():
    for voters, wanted, vacant, waiting in itertools.product(range(1, 8), range(1, 8), range(4), range(4)):
        if vacant <= voters:
            moved, added = reassign("abcdefg"[:voters], wanted, "abc"[:vacant], "xyz"[:waiting], set())
            demoted, promoted = moved, [*added, *filter(None, moved.values())]
            assert min(voters, wanted) <= voters - len(demoted) + len(promoted) <= max(voters, wanted)
            assert voters - vacant + len(promoted) >= min(wanted, voters - vacant + waiting)


@pytest.mark.parametrize(
    ("voters", "vacant", "learners", "moved", "added"),
    [
        ("ABC", "A", "x", {}, ""),
        ("ABC", "AB", "xY", {"A": "Y"}, ""),
        ("ABc", "Ac", "x", {"c": "x"}, ""),
        ("ABCde", "Ad", "", {"d": ""}, ""),
        ("ABCD", "AB", "x", {"A": ""}, ""),
        ("a", "", "xy", {}, "xy"),
        ("AB", "", "x", {}, "x"),
        ("AB", "", "xY", {}, "Y"),
        ("A", "", "xy", {}, ""),
    ],
)
def test_votes_stay_on_disks(voters, vacant, learners, moved, added):
    """The nodes with capital letters have disks."""
    disks = set(filter(str.isupper, voters + learners))
    assert reassign(voters, 3, vacant, learners, disks) == (moved, [*added])


@pytest.mark.parametrize("end", ["close", "kill", "wipe"])
def test_an_ephemeral_learner_never_gets_the_vote_of_a_disk(end):
    with running(3, voters=3) as scene:
        scene.join("n4")
        node = follower_of(scene)
        if end == "close":
            scene.close(node)
        else:
            node.kill()
        if end == "wipe":
            scene.join(node.name, DISK)
        scene.run(5_000)
        assert scene.configuration.voters == FIRST


def test_newcomers_vote_only_until_there_are_enough_voters():
    with running(1, voters=3) as scene:
        for name in ("n2", "n3", "n4"):
            scene.join(name, DISK)
        scene.run(1_000)
        assert (scene.configuration.voters, scene.configuration.learners) == (FIRST, ("n4",))


@pytest.mark.parametrize("leads", [False, True])
def test_one_change_moves_a_silent_vote_and_its_holder_then_waits(leads):
    with running(3, voters=3) as scene:
        scene.join("n4", DISK)
        gone = scene.leader if leads else follower_of(scene)
        gone.kill()
        scene.run(MISSING_MS - 500)
        assert scene.configuration.voters == FIRST
        scene.until(lambda: scene.configuration.voters != FIRST)
        assert {*scene.configuration.voters} == {*FIRST, "n4"} - {gone.name}
        gone.start()
        scene.until(lambda: gone.replica.waits_for_vote)
        scene.run(1_000)
        assert scene.configuration.learners == (gone.name,)


@pytest.mark.parametrize("end", ["kill", "shut_down"])
def test_a_voter_keeps_its_vote_while_only_a_standby_could_take_it(end):
    with running(3, voters=3) as scene:
        scene.join("n4", DISK, standby=True)
        getattr(follower_of(scene), end)()
        scene.run(5_000)
        assert scene.configuration.voters == FIRST


@pytest.mark.parametrize("at_once", [1, 3])
def test_closing_voters_hand_their_votes_over(at_once):
    with running(3, voters=3) as scene:
        for name in ("n4", "n5", "n6"):
            scene.join(name, DISK)
        for names in itertools.batched(FIRST, at_once, strict=True):
            scene.close(*(scene.nodes[name] for name in names))
            assert {*names}.isdisjoint(scene.configuration.voters)
        assert (scene.configuration.voters, scene.configuration.learners) == (("n4", "n5", "n6"), FIRST)


@pytest.mark.parametrize("end", ["kill", "pause"])
def test_a_closing_voter_outwaits_an_election(end):
    with running(3, voters=3) as scene:
        scene.join("n4", DISK)
        leader, node = scene.leader, follower_of(scene)
        other = next(scene.nodes[name] for name in FIRST if name not in (leader.name, node.name))
        getattr(leader, end)()
        other.pause()
        node.shut_down()
        scene.run(8_000)
        other.resume()
        scene.until(lambda: not node.alive)
        assert {*scene.configuration.voters} >= {other.name, "n4"}


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_closing_voters_outwait_a_stall_of_their_successors(is_cut_off):
    with running(3, voters=3) as scene:
        newcomers = [scene.join(name, DISK) for name in ("n4", "n5", "n6")]
        for node in newcomers:
            node.pause()
        for name in FIRST:
            scene.nodes[name].shut_down()
        scene.run(100)
        for name, node in itertools.product(FIRST if is_cut_off else (), newcomers):
            scene.nodes[name].peer_disconnected(node.name)
        scene.run(12_000)
        for name, node in itertools.product(FIRST if is_cut_off else (), newcomers):
            scene.nodes[name].peer_connected(node.name)
        for node in newcomers:
            node.resume()
        scene.until(lambda: not any(scene.nodes[name].alive for name in FIRST))
        assert scene.configuration.voters == ("n4", "n5", "n6")


def test_a_closing_leader_lets_another_lead_while_its_successor_stalls_and_gives_up_in_time():
    with running(3, voters=3) as scene:
        scene.join("n4", DISK).pause()
        scene.run(MISSING_MS)
        node = scene.leader
        node.shut_down()
        scene.until(lambda: scene.leader not in (node, None), 3_000)
        scene.run(HANDOVER_TIMEOUT_MS - 3_100)
        assert node.alive
        scene.until(lambda: not node.alive, 3_200)
        assert scene.configuration.voters == FIRST


@pytest.mark.parametrize("delay_ms", [0, 300])
def test_a_whole_service_stops_promptly_without_a_leader(delay_ms):
    with running(3, voters=3) as scene:
        learner = scene.join("n4", DISK)
        scene.leader.kill()
        voters = [scene.nodes[name] for name in FIRST if scene.nodes[name].alive]
        voters.pop().pause()
        voters[0].shut_down()
        scene.run(delay_ms)
        learner.shut_down()
        scene.until(lambda: not (learner.alive or voters[0].alive), 1_000)


def test_an_ephemeral_node_that_closes_leaves_nothing_behind():
    with running(2, voters=3) as scene:
        voter, waiting, _ = (scene.join(name) for name in ("n3", "n4", "n5"))
        scene.close(waiting)
        scene.close(voter)
        assert (scene.configuration.voters, scene.configuration.learners) == (("n1", "n2", "n5"), ())


def test_a_voter_that_returns_empty_votes_only_after_it_has_caught_up():
    with running(3, voters=3) as scene:
        node = follower_of(scene)
        node.kill()
        scene.join(node.name, DISK)
        assert Member(node.name, node.incarnation, f"{node.name}:7000") in scene.configuration.members
        assert scene.configuration.voters == FIRST


def test_a_newcomer_is_not_ready_while_a_voter_is_missing():
    """The platform would stop a second voter."""
    with running(3, voters=3) as scene:
        follower_of(scene).kill()
        scene.join("n4", DISK)
        assert "n4" in scene.configuration.voters


def test_a_surplus_vote_ends_only_with_its_holder():
    with running(5, voters=3) as scene:
        scene.run(4_000)
        assert len(scene.configuration.voters) == 5
        scene.close(follower_of(scene))
        follower_of(scene).kill()
        scene.until(lambda: len(scene.configuration.voters) == 3)


def test_the_largest_setting_of_the_connected_members_holds_whoever_leads():
    with running(3) as scene:
        scene.nodes["n4"].voters, scene.nodes["n5"].voters = 3, 4
        scene.join("n4", DISK)
        scene.run(1_000)
        assert scene.configuration.voters == FIRST
        scene.join("n5", DISK)
        scene.run(1_000)
        assert len(scene.configuration.voters) == 4


@pytest.mark.parametrize(("role", "rises"), [("learner", True), ("voter", False), ("standby", False)])
def test_the_version_waits_for_every_stopped_member_but_a_replaced_one(role, rises):
    with running(3, voters=3, held="n1") as scene:
        versions = scene.cluster.checker.versions
        if role != "voter":
            scene.join("n4", DISK)
        if role == "standby":
            scene.leader.replica.propose_change(Change(voters=(Member("n4"),), standbys=(Member("n1"),)))
            scene.until(lambda: scene.configuration.standbys)
        scene.close(scene.nodes["n1"])
        scene.run(5_000)
        assert (versions.version == MACHINE_VERSION) == rises


def test_a_stopped_learner_is_needed_again_while_a_voter_is_down():
    with running(3, voters=3) as scene:
        learner = scene.join("n4", DISK)
        assert not scene.leader.node.votes.dispensable()
        scene.close(learner)
        scene.until(lambda: scene.leader.node.votes.dispensable() == {"n4"})
        follower_of(scene).kill()
        scene.until(lambda: not scene.leader.node.votes.dispensable(), 500)


def test_a_paused_autopilot_moves_no_silent_vote():
    with running(3, voters=3) as scene:
        scene.join("n4", DISK)
        scene.leader.replica.propose_change(Change(autopilot_paused=True))
        follower_of(scene).kill()
        scene.run(5_000)
        assert scene.configuration.voters == FIRST
