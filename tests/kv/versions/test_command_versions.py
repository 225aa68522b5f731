"""Version 1 entries treat newer commands as release 0.1.0 treats unknown tags. From version 2 on, an unknown tag stops the node."""

import msgspec
import pytest

from raftkv.errors import UnknownFormat
from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.sessions import Once, OpenSession
from raftkv.kv.commands.strings import Set
from raftkv.kv.commands.table import encode_commands, may_enter_log
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import OK, Failure
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.kv.versions.rules import RULES, Rules
from tests.kv.driver import SESSION, Driver, empty_store
from tests.kv.newer_commands import NewSet, add_newer_commands

CLIENT = b"client's session"
UNREADABLE = Failure("ERR", "the commands of this transaction cannot be read; it had no effect")
NOT_ONE_WRITE = Failure("ERR", "this is not one write; it had no effect")

NEWER = NewSet(b"k")
IN_TRANSACTION = Transaction((), encode_commands([Set(b"other", b"1"), NEWER]))
PLACES = {
    "alone": (NEWER, None, OK),
    "in a transaction": (IN_TRANSACTION, UNREADABLE, [OK, OK]),
    "in a session": (Once(CLIENT, 1, 0, encode_commands([NEWER])), NOT_ONE_WRITE, OK),
    "in a transaction in a session": (Once(CLIENT, 1, 0, encode_commands([IN_TRANSACTION])), UNREADABLE, [OK, OK]),
}
"""A command that holds NEWSET, its reply at version 1 (None: the session batch is malformed), and its reply at version 2."""


def applied(place, version):
    driver = Driver(version=version)
    [answer] = driver.groups(
        SessionBatch(0, SESSION, 1, 0, 2, encode_commands([OpenSession(CLIENT), PLACES[place][0]]))
    )
    return driver, answer


@pytest.mark.parametrize("place", PLACES)
def test_version_1_rejects_a_newer_command_like_an_unknown_tag(place, monkeypatch):
    """Replies and digest are those of a program that has never heard of the command."""
    ignorant, expected = applied(place, 1)
    add_newer_commands(monkeypatch)
    driver, answer = applied(place, 1)
    reply = PLACES[place][1]
    assert (answer.problem, answer.replies) == (("malformed", []) if reply is None else (None, [OK, reply]))
    assert (answer, driver.machine.digest) == (expected, ignorant.machine.digest)
    assert driver.read("EXISTS k other") == 0


@pytest.mark.parametrize("place", PLACES)
def test_version_2_applies_a_newer_command(place, monkeypatch):
    """It works wherever an older command does."""
    add_newer_commands(monkeypatch)
    driver, answer = applied(place, 2)
    assert answer.replies == [OK, PLACES[place][2]]
    assert driver.read("GET k") == b"new"


@pytest.mark.parametrize("place", PLACES)
def test_version_2_stops_at_an_unknown_tag(place):
    """The error names the tag, and a leader does not let such a command into the log."""
    with pytest.raises(UnknownFormat, match="9000"):
        applied(place, 2)
    assert not may_enter_log(encode_commands([PLACES[place][0]]))


def test_version_2_stops_at_an_unknown_state_machine():
    """Version 1 calls its commands malformed."""
    foreign = SessionBatch(7, SESSION, 1, 0, 1, encode_commands([Set(b"k", b"v")]))
    assert Driver(version=1).groups(foreign)[0].problem == "malformed"
    driver = Driver()
    with pytest.raises(UnknownFormat, match="machine 7"):
        driver.groups(foreign)
    assert driver.machine.applied_index == 0


def test_a_known_command_in_the_wrong_form_stops_nothing():
    """Every replica finds that alike, so it stays an error of its sender."""
    wrong = msgspec.msgpack.encode([[Set.__struct_config__.tag, 1, 2]])
    assert Driver().groups(SessionBatch(0, SESSION, 1, 0, 1, wrong))[0].problem == "malformed"
    nested = Transaction((), encode_commands([Transaction((), encode_commands([]))]))
    assert Driver().groups(SessionBatch(0, SESSION, 1, 0, 1, encode_commands([nested])))[0].replies == [UNREADABLE]


def test_every_version_has_its_rules():
    """Raising `MACHINE_VERSION` needs a row in both tables, and only the newest version has the unfrozen rules."""
    assert [*RULES] == [*range(1, MACHINE_VERSION + 1)]
    assert [version for version, rules in RULES.items() if type(rules) is Rules] == [MACHINE_VERSION]


def test_an_empty_store_starts_at_version_1():
    """The version enters the digest with the first entry, so every release has to start alike."""
    machines = [KvMachine(empty_store(), supported_version=version) for version in (1, 2)]
    for machine in machines:
        machine.apply_empty(1, 1)
    assert [machine.machine_version for machine in machines] == [1, 1]
    assert machines[0].digest == machines[1].digest
