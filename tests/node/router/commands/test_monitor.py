"""MONITOR shows client requests in Redis's format."""

import pytest

from raftkv.kv.replies import OK, Simple, Verbatim
from raftkv.node.router.interfaces import NodeFacts
from tests.node.router.harness import RouterHarness


@pytest.fixture
def harness() -> RouterHarness:
    """A leader with two clients, the first of which watches."""
    made = RouterHarness()
    made.lead()
    made.facts = NodeFacts(wall_us=1_700_000_000_000_012)
    made.router.open(2, "10.0.0.1:5")
    assert made.do("MONITOR") == [OK]
    return made


def test_requests_are_shown_as_they_arrive(harness: RouterHarness) -> None:
    """MONITOR shows the time, client and arguments, and omits admin commands and unknown commands."""
    harness.ask(
        [b"set", b'a "b\\\n\x00\xff', b"x" * 2000],
        "config get x",
        "client list",
        "nonsense",
        "Client GetName",
        connection=2,
    )
    harness.flush()
    told = "1700000000.000012 [0 10.0.0.1:5] "
    name = r'"a \"b\\\n\x00\xff"'
    assert harness.answers()[1:] == [Simple(f'{told}"set" {name} "{"x" * 1024}"'), Simple(f'{told}"Client" "GetName"')]
    assert harness.pushes[1] == 2
    assert harness.do("CLIENT SETNAME watcher", "CLIENT LIST")[0] == OK
    listed = harness.answers()[-1]
    assert isinstance(listed, Verbatim)
    assert b"name=watcher age=0 idle=0 flags=O " in listed.text


def test_no_password_is_shown(harness: RouterHarness) -> None:
    """However it is sent."""
    harness.ask("AUTH hunter2", "auth default hunter2", connection=2)
    harness.ask("HELLO 3 SETNAME x Auth default hunter2 setname y", "HELLO 3 AUTH hunter2", connection=2)
    harness.flush()
    shown = [reply.text.partition("] ")[2] for reply in harness.answers()[1:] if isinstance(reply, Simple)]
    hidden = '"(redacted)"'
    assert shown == [
        f'"AUTH" {hidden}',
        f'"auth" {hidden} {hidden}',
        f'"HELLO" "3" "SETNAME" "x" "Auth" {hidden} {hidden} "setname" "y"',
        f'"HELLO" "3" "AUTH" {hidden}',
    ]


def test_a_line_is_bounded(harness: RouterHarness) -> None:
    """A request may have a million arguments."""
    harness.ask([b"MSET", *[b"\xff" * 2000] * 8000], connection=2)
    harness.flush()
    line = harness.answers()[-1]
    assert isinstance(line, Simple)
    assert line.text.endswith(r'\xff" "... (7938 more arguments)"')
    assert len(line.text) < 300_000


def test_monitoring_ends_with_reset_or_disconnect(harness: RouterHarness) -> None:
    """RESET ends it."""
    assert harness.do("RESET")[-1:] == [Simple("RESET")]
    before = len(harness.answers())
    harness.do("PING", connection=2)
    assert len(harness.answers()) == before
    harness.do("MONITOR")
    harness.router.closed(1)
    assert harness.do("PING", connection=2) == [Simple("PONG")]
    assert not harness.router.front_end._monitors.watching
