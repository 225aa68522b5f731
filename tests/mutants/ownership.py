"""Mutants of the rules for a directory that one process opens several times."""

from functools import partial

from raftkv import Node
from raftkv.embedded.ownership import TRANSITIONS, Event, Ownership, State
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects import test_ownership as tests


def _caught_by(check, *arguments):
    return plant("directory-owner", by=Checks((partial(check, *arguments),)))


@_caught_by(tests.test_the_program_holds_a_node_by_what_it_still_uses, "variable")
def a_replaced_node_counts_as_closed(patch):
    """The second node's close stops the first."""
    patch.setitem(TRANSITIONS[State.OWNER], Event.REPLACE, State.RELEASED)


@_caught_by(tests.test_a_node_inherits_after_two_replacements)
def a_second_replacement_closes_a_node(patch):
    """Only the latest predecessor can inherit."""
    patch.setitem(TRANSITIONS[State.REPLACED], Event.REPLACE, State.RELEASED)


@_caught_by(tests.test_a_closed_node_inherits_nothing)
def a_replaced_node_ignores_its_close(patch):
    """It inherits the run, which then never ends."""
    patch.setitem(TRANSITIONS[State.REPLACED], Event.CLOSE, State.REPLACED)


@_caught_by(tests.test_a_closed_node_inherits_nothing)
def a_replacement_reopens_a_closed_node(patch):
    """It inherits from its second successor."""
    patch.setitem(TRANSITIONS[State.RELEASED], Event.REPLACE, State.REPLACED)


@_caught_by(tests.test_raftkvs_own_threads_do_not_hold_a_node, False)
def own_threads_hold_the_node(patch):
    """They use the program's `Node`."""
    patch.setattr(Node, "_for_own_threads", lambda node: node)


@_caught_by(tests.test_raftkvs_own_threads_do_not_hold_a_node, True)
def an_abandoned_shared_node_keeps_running(patch):
    """The program can no longer close it."""
    patch.setattr(Ownership, "_is_held", lambda ownership: True)


@_caught_by(tests.test_a_node_inside_its_block_is_not_replaced)
def a_node_is_replaced_inside_its_block(patch):
    """A second start takes its run."""
    patch.setattr(Ownership, "_may_replace", lambda ownership, other: True)
