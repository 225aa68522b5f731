"""Mutants of the rules by which a stopping node closes connections."""

from functools import partial

import pytest

from raftkv.node import shutdown
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend import stopping
from raftkv.node.router.frontend.front_end import FrontEnd
from raftkv.node.router.frontend.stopping import Stopping
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.node import test_shutdown
from tests.router import test_stopping


@plant("shutdown-drains", by=Checks((test_stopping.test_a_pipeline_in_flight_is_finished,)))
def a_stopping_node_closes_inside_a_pipeline(patch: pytest.MonkeyPatch) -> None:
    """The client resends the part that took effect."""
    patch.setattr(Stopping, "_may_be_in_pipeline", lambda self, connection: False)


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
    by=Checks((partial(test_stopping.test_raftkvs_clients_keep_their_definite_error, "RAFTKV.SHARDS", "INCR n"),)),
)
def a_stopping_node_disconnects_raftkvs_clients(patch: pytest.MonkeyPatch) -> None:
    """They cannot know that their write did not happen."""
    patch.setattr(Connection, "may_be_native", False)


@plant(
    "shutdown-drains", by=Checks((test_stopping.test_a_pipeline_may_pause_after_a_full_buffer_while_the_node_serves,))
)
def a_stopping_node_takes_a_paused_pipeline_for_idle(patch: pytest.MonkeyPatch) -> None:
    """The client resends the part that took effect."""
    patch.setattr(stopping, "_may_continue_after", lambda connection, burst_bytes: False)


@plant(
    "shutdown-drains",
    by=Checks((test_shutdown.test_a_leader_answers_the_last_write_that_it_serves_before_its_transfer,)),
)
def a_stopping_leader_transfers_with_writes_in_flight(patch: pytest.MonkeyPatch) -> None:
    """A Sentinel client resends them."""
    patch.setattr(shutdown, "TRANSFER_AFTER_MS", stopping.FINISH_MS)


@plant("shutdown-drains", by=Checks((test_shutdown.test_a_leader_serves_no_write_during_its_transfer,)))
def a_stopping_leader_serves_writes_during_its_transfer(patch: pytest.MonkeyPatch) -> None:
    """A Sentinel client resends them."""
    patch.setattr(FrontEnd, "stop_serving", lambda self: None)
