"""Mutants of the client's routing between groups."""

from raftkv.client.shards import routing
from raftkv.errors import Uncertain
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.shards import test_client_routing

_LOST_REPLY = Checks((test_client_routing.test_a_lost_reply_is_sought_only_at_the_same_group,))


@plant("sessions-before-slots", by=_LOST_REPLY)
def an_unknown_outcome_is_retried_at_the_new_owner(patch):
    """The client routes a write again although its first group may have applied it."""
    may_move = routing.may_move
    patch.setattr(routing, "may_move", lambda outcome: may_move(outcome) or isinstance(outcome, Uncertain))


@plant("sessions-before-slots", by=_LOST_REPLY)
def a_new_map_moves_a_write_that_was_sent(patch):
    """The client abandons a call when the map changes, also after it has had a connection."""
    original = routing.unless_outdated
    patch.setattr(routing, "unless_outdated", lambda slot, *rest: original(type(slot)(slot.session), *rest))
