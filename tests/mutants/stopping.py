"""Mutants of the rules by which a stopping node closes connections."""

from __future__ import annotations

from functools import partial

import pytest

from raftkv.router.connection import Connection
from raftkv.router.frontend.stopping import Stopping
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.router import test_stopping


@plant("shutdown-drains", by=Checks((test_stopping.test_a_pipeline_in_flight_is_finished,)))
def a_stopping_node_closes_inside_a_pipeline(patch: pytest.MonkeyPatch) -> None:
    """The client resends the part that took effect."""
    patch.setattr(Stopping, "_may_be_in_pipeline", lambda self, connection, request: False)


@plant("shutdown-drains", by=Checks((test_stopping.test_a_wait_at_the_end_of_a_pipeline_gets_the_error,)))
def a_stopping_node_disconnects_every_blocked_client(patch: pytest.MonkeyPatch) -> None:
    """The client resends the writes before its blocking command."""
    patch.setattr(Stopping, "_has_only_waited", lambda self, connection: True)


@plant("shutdown-drains", by=Checks((test_stopping.test_nothing_is_served_after_a_refusal,)))
def a_stopping_node_serves_after_a_refusal(patch: pytest.MonkeyPatch) -> None:
    """A write overtakes the refused command before it."""
    patch.setattr(Connection, "holds_reply", lambda self, reply: False)


@plant(
    "shutdown-drains",
    by=Checks((partial(test_stopping.test_raftkvs_clients_keep_their_definite_error, "HELLO 2", "INCR n"),)),
)
def a_stopping_node_disconnects_raftkvs_oldest_clients(patch: pytest.MonkeyPatch) -> None:
    """They cannot know that their write did not happen."""
    patch.setattr(Connection, "may_be_native", property(lambda connection: connection.is_native))
