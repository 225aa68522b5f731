"""Faults planted in how nodes come and go, which only whole clusters show, while operators change the members."""

from __future__ import annotations

import pytest

from raftkv.codec.peer_messages import Announce, AnnounceResponse, Verdict
from raftkv.membership import join
from raftkv.membership.join import JoinProtocol
from raftkv.raft.membership import View
from raftkv.raft.types import NodeId
from raftkv.sim.node import SimNode
from tests.mutants import scenarios
from tests.mutants.cluster import found
from tests.mutants.mutant import Shelf

SHELF = Shelf()
plant = SHELF.plant


@plant("removal-notice", by=found(scenarios.CHANGES, "membership"))
def who_has_lost_its_data_is_sent_away(patch: pytest.MonkeyPatch) -> None:
    """A leader tells a member that has come back without its data that it was removed, though only its data are gone."""
    judge = JoinProtocol._decide

    def hasty(self: JoinProtocol, node: NodeId, announce: Announce) -> AnnounceResponse:
        standing = judge(self, node, announce)
        if standing.verdict is not Verdict.REFUSED:
            return standing
        return AnnounceResponse(Verdict.REMOVED, standing.reason, configuration=self._replica.raft.membership.index)

    patch.setattr(JoinProtocol, "_decide", hasty)


@plant("removed-node-stops", by=found(scenarios.CHANGES, "liveness"))
def a_removed_node_asks_nobody(patch: pytest.MonkeyPatch) -> None:
    """A node that hears of no leader waits for one, however long."""
    patch.setattr(join, "LEADERLESS_ANNOUNCE_MS", 1 << 40)


@plant("join-via-any-member", by=found(scenarios.CHANGES, "liveness"))
def a_joiner_asks_only_whom_it_knows(patch: pytest.MonkeyPatch) -> None:
    """A node that joins does not go on to the leader that it is told of."""
    answered = JoinProtocol.on_response

    def deaf(self: JoinProtocol, sender: NodeId, standing: AnnounceResponse) -> None:
        if standing.verdict is not Verdict.ASK_LEADER:
            answered(self, sender, standing)

    patch.setattr(JoinProtocol, "on_response", deaf)


@plant("removed-node-connected", by=found(scenarios.CHANGES, "liveness"))
def who_is_no_member_is_cut_off(patch: pytest.MonkeyPatch) -> None:
    """A node ends the connections to those that its log does not name any more, among them a leader that removes itself."""
    changed = SimNode.members_changed

    def cut(node: SimNode, view: View) -> None:
        changed(node, view)
        for machine in node.world.network._names:
            if machine != node.name and machine not in view.nodes:
                node.world.network.cut(node.name, machine, reset=True)

    patch.setattr(SimNode, "members_changed", cut)
