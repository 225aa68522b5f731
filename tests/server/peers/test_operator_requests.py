"""An operator's requests on the peer port: who may send them, and how their outcome is reported."""

import asyncio

import pytest

from raftkv import __version__
from raftkv.admin.peer_ports import PeerPorts
from raftkv.codec.operator_requests import Describe, Done
from raftkv.errors import BackupError, InvalidRequest, StorageError, Unavailable, Uncertain
from raftkv.server.config.settings import Address
from raftkv.server.peers.operator_requests import OperatorRequests
from raftkv.server.peers.peer_host import StartingHost
from raftkv.server.peers.peer_transport import PeerNetwork
from tests.server.peers.peer_doubles import SECRET, facts

PASSWORD = b"password:known to applications"


async def done(request):
    return Done()


async def ask(handler=done, *, secret=SECRET, given=SECRET, needs_secret=True, timeout_s=10):
    others = [] if secret else [PASSWORD]
    network = PeerNetwork(facts("n1"), secret, StartingHost(), other_secrets=lambda: others)
    if handler is not None:
        network.operator.register(Describe, handler, needs_secret=needs_secret)
    address = await network.listen(Address("127.0.0.1", 0))
    try:
        assert await PeerPorts({"n1": address}, given, None).ask("n1", Describe(), Done, timeout_s) == Done()
    finally:
        await network.close()


def test_a_holder_of_the_secret_is_served(run):
    run(ask())


@pytest.mark.parametrize(("secret", "given"), [(SECRET, b"another secret"), (SECRET, b""), (b"", b"")])
def test_nothing_but_the_secret_suffices(run, secret, given):
    with pytest.raises(InvalidRequest):
        run(ask(secret=secret, given=given))


def test_a_password_is_no_secret():
    with pytest.raises(InvalidRequest):
        asyncio.run(ask(secret=b"", given=PASSWORD))


def test_a_node_without_a_secret_serves_a_request_that_needs_none(run):
    run(ask(secret=b"", given=b"", needs_secret=False))


def test_a_request_that_the_phase_does_not_serve_can_be_repeated(run):
    with pytest.raises(Unavailable):
        run(ask(None))


@pytest.mark.parametrize(("raised", "seen"), [(BackupError, BackupError), (StorageError, Uncertain)])
def test_the_error_of_a_handler_reaches_the_operator(run, raised, seen):
    async def fail(request):
        raise raised("the reason")

    with pytest.raises(seen, match="the reason"):
        run(ask(fail))


def test_a_request_without_a_reply_is_uncertain(run):
    with pytest.raises(Uncertain):
        run(ask(lambda request: asyncio.Event().wait(), timeout_s=0.05))


def test_the_answer_to_an_unknown_request_names_the_command_to_use():
    """The command of release 2.0 prints it as it is."""
    reply = asyncio.run(OperatorRequests("n1").answer(b"\x91\x7f", has_secret=True))
    assert f"n1 runs release {__version__}; use the raftkv command of that release" in reply.reason
