"""Ephemeral nodes and readers that join a simulated cluster, and then close, die or are cut off."""

from unittest.mock import Mock, patch

import pytest

from raftkv.codec.attendance import MemberKind
from raftkv.codec.peer_messages import LeaveResponse
from raftkv.node.membership.join import JoinProtocol
from raftkv.raft.changes import Change
from raftkv.raft.types import Member
from tests.node.membership.scene import running

pytestmark = pytest.mark.long


@pytest.mark.parametrize("leads", [False, True])
def test_voters_that_close_give_up_their_votes_until_they_start_again(leads):
    with running(1) as scene:
        visitors = [scene.join(name) for name in ("n2", "n3", "n4")]
        if leads:
            scene.leader.transfer("n2")
            scene.until(lambda: scene.leader is visitors[0])
        scene.close(*visitors)
        assert (scene.configuration.voters, scene.configuration.learners) == (("n1",), ("n2", "n3", "n4"))
        scene.join("n2")
        assert scene.configuration.voters == ("n1", "n2")


def test_an_initial_member_that_once_joined_keeps_its_place():
    """With its usual settings, it would create a second cluster unless it were dialed at once."""
    with running(3, min_voters=1) as scene:
        scene.run(1_500)
        scene.nodes["n3"].kill()
        node = scene.join("n3")
        node.shut_down()
        scene.run(5_000)
        assert not node.alive
        assert "n3" in scene.configuration.voters
        assert not scene.leader.replica.raft.dormant


def test_a_node_that_is_slow_to_close_is_not_promoted_again():
    with running(1) as scene:
        node = scene.join("n2")
        scene.until(lambda: node.node.leaving.poll(node.now_ms))
        scene.run(1_000)
        assert scene.configuration.voters == ("n1",)


def test_a_standby_leaves_only_if_it_is_ephemeral():
    with running(1) as scene:
        scene.close(scene.join("n2", standby=True), scene.join("n3", MemberKind.JOINED, standby=True))
        assert scene.configuration.learners == ("n3",)


def test_a_promoted_standby_keeps_its_vote_beside_a_majority_with_disks():
    with running(2) as scene:
        standby = scene.join("n3", standby=True)
        scene.leader.replica.propose_change(Change(voters=(Member("n3"),)))
        scene.run(1_000)
        scene.close(standby)
        scene.run(10_000)
        assert scene.configuration.voters == ("n1", "n2", "n3")


def test_a_promoted_standby_gives_up_a_vote_that_the_majority_needs():
    with running(1) as scene:
        standby = scene.join("n2", standby=True)
        scene.leader.replica.propose_change(Change(voters=(Member("n2"),)))
        scene.until(lambda: scene.configuration.voters == ("n1", "n2"))
        scene.run(1_000)
        scene.close(standby)
        assert scene.configuration.voters == ("n1",)


def test_a_role_that_an_operator_gave_outlasts_a_restart():
    with running(1) as scene:
        visitors = scene.join("n2", standby=True), scene.join("n3")
        scene.leader.replica.propose_change(Change(voters=(Member("n2"),), standbys=(Member("n3"),)))
        scene.until(lambda: scene.configuration.standbys == ("n3",))
        scene.close(*visitors)
        scene.join("n2", standby=True)
        scene.join("n3")
        assert (scene.configuration.voters, scene.configuration.standbys) == (("n1", "n2"), ("n3",))


def test_only_a_standby_that_inherits_a_vote_warns_and_only_once():
    with running(3) as scene:
        warnings, start = [], JoinProtocol.__init__

        def record_warnings(protocol, replica, *arguments):
            start(protocol, replica, *arguments)
            protocol._events = Mock(warning=lambda event, **fields: warnings.append((replica.node, event)))

        with patch.object(JoinProtocol, "__init__", record_warnings):
            scene.close(scene.join("n4"))
            scene.join("n4", standby=True)
            promoted = scene.join("n5", MemberKind.JOINED, standby=True)
            scene.leader.replica.propose_change(Change(voters=(Member("n5"),)))
            scene.run(1_000)
            promoted.kill()
            promoted.start()
            scene.run(1_000)
        assert {"n4", "n5"} <= {*scene.configuration.voters}
        assert [node for node, event in warnings if event == "standby_votes"] == ["n4"]


def test_a_closing_voter_ignores_the_confirmation_of_a_deposed_leader():
    """That leader has not learned of the promotion, and finds nothing to change."""
    with running(1) as scene:
        node = scene.join("n2")
        leaving = node.node.leaving
        assert not leaving.poll(node.now_ms)
        leaving.on_response(LeaveResponse(node.replica.raft.incarnation))
        assert not leaving.poll(node.now_ms)
        scene.until(lambda: leaving.poll(node.now_ms))
        assert scene.configuration.voters == ("n1",)


def test_closing_does_not_wait_without_a_majority():
    with running(2) as scene:
        node = scene.join("n3")
        scene.nodes["n1"].kill()
        scene.nodes["n2"].kill()
        scene.close(node)
        assert "n3" in scene.configuration.voters


@pytest.mark.parametrize("voters", [2, 3])
def test_killed_voters_do_not_pile_up(voters):
    with running(voters) as scene:
        for name in ("n4", "n5", "n6"):
            scene.join(name).kill()
            assert scene.configuration.voters[voters:] == (name,)
        scene.run(4_500)
        assert len(scene.configuration.voters) == 3


def test_a_voter_that_was_only_cut_off_votes_again():
    with running(3) as scene:
        node = scene.join("n4")
        node.pause()
        scene.until(lambda: scene.configuration.learners == ("n4",))
        node.resume()
        scene.until(lambda: "n4" in scene.configuration.voters)


def test_voters_that_are_cut_off_keep_their_votes_if_few_nodes_have_disks():
    with running(1) as scene:
        nodes = [scene.join(name) for name in ("n2", "n3", "n4", "n5")]
        for node in nodes[:2]:
            node.pause()
        scene.run(6_000)
        assert len(scene.configuration.voters) == 5
        for node in nodes[2:]:
            node.kill()
        for node in nodes[:2]:
            node.resume()
        scene.join("n4")


def test_a_silent_reader_is_removed_soon_and_returns_by_itself():
    with running(1, remove_reader_after_ms=3_000) as scene:
        reader = scene.join("n2", MemberKind.READER, standby=True)
        scene.join("n3", standby=True).kill()
        reader.pause()
        scene.until(lambda: scene.configuration.standbys == ("n3",))
        reader.resume()
        scene.until(lambda: scene.configuration.standbys == ("n2", "n3"))


def test_a_stopped_voter_does_not_keep_a_silent_reader():
    with running(2, remove_reader_after_ms=3_000) as scene:
        voter = scene.join("n3", MemberKind.JOINED)
        scene.join("n4", MemberKind.READER, standby=True).kill()
        voter.kill()
        scene.run(8_000)
        assert scene.configuration.standbys == ()


def test_silence_adds_up_across_restarts_without_the_time_between():
    with running(1, remove_after_ms=10_000) as scene:
        scene.join("n2", MemberKind.JOINED, standby=True).kill()
        for _ in range(3):
            assert scene.configuration.standbys == ("n2",)
            scene.run(4_500)
            scene.close(scene.nodes["n1"])
            scene.run(60_000)
            scene.nodes["n1"].start()
        assert scene.configuration.standbys == ()
