"""Mutants of the autopilot and of graceful shutdown, which simulated clusters must catch."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftkv.membership.autopilot import Autopilot, AutopilotPolicy
from raftkv.node.shutdown import GracefulShutdown
from raftkv.router.frontend.front_end import FrontEnd
from tests.mutants.cluster import simulated
from tests.mutants.registry import plant
from tests.sim.test_lifecycle import AUTO_REMOVAL, PREFERRED_LEADER, SHUTDOWNS

AT_MINIMUM = replace(AUTO_REMOVAL, nodes=3, spares=3)
"""The cluster has exactly the minimum number of voters."""


def _change_settings(patch, **changes):
    init = AutopilotPolicy.__init__
    patch.setattr(
        AutopilotPolicy, "__init__", lambda self, node, settings: init(self, node, replace(settings, **changes))
    )


@plant("autopilot-spares-live-members", by=simulated(AUTO_REMOVAL, "autopilot spares live members"))
def the_autopilot_ignores_responses(patch: pytest.MonkeyPatch) -> None:
    """The autopilot considers every other member silent."""
    members = Autopilot._members

    def all_silent(self):
        return {node: replace(state, heard=node == self._replica.node) for node, state in members(self).items()}

    patch.setattr(Autopilot, "_members", all_silent)


@plant("autopilot-keeps-voters", by=simulated(AT_MINIMUM, "autopilot keeps voters"))
def the_autopilot_ignores_the_minimum_of_voters(patch: pytest.MonkeyPatch) -> None:
    """The autopilot removes a silent voter however few voters remain."""
    _change_settings(patch, min_voters=1)


@plant("autopilot-waits", by=simulated(PREFERRED_LEADER, "autopilot waits"))
def the_autopilot_transfers_leadership_at_once(patch: pytest.MonkeyPatch) -> None:
    """A new leader transfers leadership to a preferred node without waiting."""
    _change_settings(patch, move_after_ms=0)


@plant("shutdown-drains", by=simulated(SHUTDOWNS, "shutdown drains"))
def a_stopping_node_does_not_wait_for_requests(patch: pytest.MonkeyPatch) -> None:
    """A graceful shutdown refuses new requests, but does not wait for those in flight."""
    drain = FrontEnd.drain
    patch.setattr(FrontEnd, "drain", lambda front_end, elapsed_ms: drain(front_end, elapsed_ms) or True)


@plant("shutdown-transfers", by=simulated(SHUTDOWNS, "shutdown transfers"))
def a_stopping_leader_keeps_its_role(patch: pytest.MonkeyPatch) -> None:
    """A leader shuts down without transferring leadership."""
    patch.setattr(GracefulShutdown, "_can_transfer", lambda shutdown: False)
