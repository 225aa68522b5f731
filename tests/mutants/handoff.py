"""Mutants of the handoff between a program and its embedded node."""

from functools import partial

from raftkv.client.protocol import ClientProtocol
from raftkv.net.handoff import Handoff
from raftkv.server import in_process
from raftkv.server.client_connection import ClientConnection
from raftkv.server.in_process import InProcessConnection
from tests.client import test_handoff as caller
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.server import test_in_process as node


def _caught_by(check, *arguments):
    return plant("handoff", by=Checks((partial(check, *arguments) if arguments else check,)))


def _without(patch, method):
    patch.setattr(InProcessConnection, method, getattr(ClientConnection, method))


@_caught_by(node.test_a_request_whose_caller_has_given_up_is_not_taken)
def an_abandoned_request_is_taken(patch):
    """The node takes a request after its caller has closed the handoff."""
    patch.setattr(Handoff, "close", lambda handoff: handoff.answers.put(b""))


@_caught_by(caller.test_nothing_is_handed_off_until_a_write_has_followed_an_abandoned_one)
def a_handoff_overtakes_an_abandoned_write(patch):
    """A request is handed off while an abandoned write may be unread in a socket."""
    send = ClientProtocol._send_directly

    def send_at_once(core, *arguments):
        core._followed_writes = core.abandoned_writes
        return send(core, *arguments)

    patch.setattr(ClientProtocol, "_send_directly", send_at_once)


@_caught_by(caller.test_a_request_is_sent_again_only_if_it_was_declined, b"", 2, None)
def a_taken_request_is_sent_again(patch):
    """A caller that is sent to the socket for the reply also sends the request there."""
    exchange = Handoff.exchange
    patch.setattr(Handoff, "exchange", lambda *arguments: exchange(*arguments) or None)


@_caught_by(node.test_a_long_reply_takes_the_socket)
def a_caller_misses_a_long_reply(patch):
    """It goes on waiting at the handoff."""
    _without(patch, "flush")


@_caught_by(node.test_the_end_of_a_handoff_sends_its_caller_to_the_socket, "lost")
def a_caller_misses_the_end_of_its_connection(patch):
    """It waits for its timeout, instead of retrying."""
    _without(patch, "connection_lost")


@_caught_by(node.test_the_end_of_a_handoff_sends_its_caller_to_the_socket, "push")
def a_reply_overtakes_a_push(patch):
    """The handoff stays open after a push."""
    _without(patch, "try_fast_push")


@_caught_by(node.test_a_request_that_crosses_a_push_is_declined)
def a_declined_request_counts_as_taken(patch):
    """Its caller waits at the socket, without having sent it there."""
    patch.setattr(InProcessConnection, "_end_handoff", lambda connection: connection._handoff.close())


@_caught_by(node.test_the_node_does_not_inherit_the_context_of_a_caller)
def the_node_runs_in_the_context_of_a_caller(patch):
    """Its callbacks and timers get the caller's context variables."""
    patch.setattr(in_process, "copy_context", lambda: None)
