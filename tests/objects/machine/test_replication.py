"""User-defined machines replicated through a cluster."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import field
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, ClassVar, Final, assert_type

import msgspec
import pytest

import raftkv
from raftkv import Node
from raftkv.errors import UnknownFormat
from raftkv.objects.machine import proxy
from raftkv.objects.machine.journal import Journal
from raftkv.objects.machine.programs import common_versions
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until
from tests.objects.conftest import MakeNode
from tests.objects.machines import (
    Account,
    Aliases,
    Bank,
    Chance,
    Clock,
    Hidden,
    Identity,
    Names,
    NewBank,
    NewestBank,
    Order,
    Unsaved,
    Writing,
)


def test_a_machine_needs_no_cluster() -> None:
    """Its author tests its methods like those of any class; what is said of replicas means nothing there."""
    with Bank() as bank:
        bank.now = datetime(2026, 1, 1, tzinfo=UTC)
        assert bank.within(1).deposit("alice", 5) == 5
        assert bank.consistent().since() == datetime(2026, 1, 1, tzinfo=UTC)
        assert bank == Bank({"alice": Account(5)}, datetime(2026, 1, 1, tzinfo=UTC))


def test_every_process_has_the_same_state(node: Node) -> None:
    """A command that is called through a node or a client is applied everywhere, with the time of the log. Its caller sees it at
    once, others when they ask for the newest."""
    client = raftkv.connect(node.url)
    with Bank.replicated(node, "same") as bank, Bank.replicated(client, "same") as other:
        assert isinstance(bank, Bank)
        assert_type(bank.deposit("alice", 5), int)
        assert bank.balance("alice") == 5
        assert other.deposit("alice", amount=2) == 7
        assert other.balance("alice") == 7
        assert bank.consistent().within(10).balance("alice") == 7
        first = bank.since()
        assert first is not None
        assert first == other.since()
        assert first <= bank.now
        with Bank.replicated(node, "same") as later:
            assert repr(later) == repr(bank) == repr(other)


@pytest.mark.long
def test_an_exception_rolls_the_command_back(node: Node) -> None:
    """It reaches its caller as it is; what the command had changed is undone in every process, whatever each had as its last checkpoint."""
    with Bank.replicated(node, "raised") as bank:
        bank.deposit("alice", 5)
        with pytest.raises(ValueError, match=r"^\('alice', -2\)$"):
            bank.deposit("alice", -7)
        with Bank.replicated(node, "raised") as later:
            for number in range(5):
                with pytest.raises(ValueError, match="bob"):
                    later.deposit("bob", -1)
                with pytest.raises(KeyError):
                    bank.accounts_of(["alice", "carol"])
                assert bank.deposit("alice", 1) == 6 + number
            assert later.consistent().balance("alice") == bank.balance("alice") == 10
            with pytest.raises(KeyError):
                later.balance("bob")
            assert repr(later) == repr(bank)


def test_machine_results_are_copies(node: Node) -> None:
    """A caller that changes a result changes no state; and a field cannot be had or changed from outside."""
    with Bank.replicated(node, "copies") as bank:
        bank.deposit("alice", 5)
        bank.accounts_of(["alice"])["alice"].balance = 100
        assert bank.balance("alice") == 5
        with pytest.raises(AttributeError, match="read it with a query"):
            _ = bank.accounts
        with pytest.raises(AttributeError, match="change it with a command"):
            bank.accounts = {}


def test_argument_of_the_wrong_type_is_refused_before_it_is_sent(node: Node) -> None:
    """The caller checks arguments. A result of the wrong type becomes an exception of the command."""

    class Wrong(raftkv.Machine):
        count: int = 0

        @raftkv.command
        def add(self, text: str) -> int:
            self.count += 1
            return text  # type: ignore[return-value]  # what is tested

        @raftkv.query
        def read(self) -> int:
            return self.count

    with Wrong.replicated(node, "wrong") as wrong:
        length = node.client.xlen("wrong")
        with pytest.raises(raftkv.InvalidRequest, match=r"Wrong.add: Expected `str`, got `int`"):
            wrong.add(1)  # type: ignore[arg-type]  # what is tested
        with pytest.raises(TypeError, match="missing a required argument"):
            wrong.add()  # type: ignore[call-arg]  # what is tested
        assert node.client.xlen("wrong") == length
        with pytest.raises(TypeError, match=r"Wrong\.add returned 'one'"):
            wrong.add("one")
        assert wrong.read() == 0


@pytest.mark.long
def test_a_new_version_is_used_when_all_nodes_know_it(node: Node) -> None:
    """Until then the old one is, wherever the arguments allow it. Then an older program is refused, and the old version can be deleted."""
    programs = "versions:programs"
    with Bank.replicated(node, "versions") as old:
        node.client.hset(programs, "n2", msgspec.json.encode({"deposit": [1], "accounts_of": [1]}))
        with NewBank.replicated(node, "versions") as new:
            assert new.deposit("alice", 5) == 5
            with pytest.raises(
                raftkv.Unavailable, match=r"version 2 of NewBank.deposit is not active until .* all nodes support it"
            ):
                new.deposit("alice", 5, "a gift")
            with pytest.raises(raftkv.Unavailable, match=r"version 1 of NewBank.end is not active"):
                new.end()
            with pytest.raises(TypeError, match="too many"):
                new.deposit("alice", 5, "a gift", "or not")  # type: ignore[call-arg]  # what is tested
            assert old.consistent().balance("alice") == 5

            node.client.hset(programs, "n2", msgspec.json.encode({"deposit": [1, 2], "accounts_of": [1], "end": [1]}))
            new.end()
            assert new.deposit("alice", 5, "a gift") == 10
            assert new.accounts_of(["alice"]) == {"alice": Account(10, ["a gift"])}
            wait_until("the old program is told", lambda: _refusal(old), 10)
            with pytest.raises(UnknownFormat, match=r"version \d of the command \w+, which Bank does not have"):
                Bank.replicated(node, "versions")
    with NewestBank.replicated(node, "versions") as newest:
        assert newest.deposit("alice", 1) == 11


@pytest.mark.long
def test_a_program_that_ends_at_once_has_saved_the_new_versions(node: Node) -> None:
    """The next release has left out the old version of a command, and could not run what is in the log."""
    with Bank.replicated(node, "released") as old:
        old.deposit("alice", 5)
    with NewBank.replicated(node, "released"):
        pass
    with NewestBank.replicated(node, "released") as newest:
        assert newest.deposit("alice", 1) == 6


@pytest.mark.long
def test_so_has_one_that_agreed_to_them_for_a_command(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The others came to know them after its start. Saving takes longer here than the command does."""
    save, ended = Journal.save, threading.Event()
    node.client.hset("later:programs", "n2", msgspec.json.encode({"deposit": [1]}))
    with NewBank.replicated(node, "later") as new:
        node.client.hdel("later:programs", "n2")
        monkeypatch.setattr(
            Journal, "save", lambda journal, place, state: ended.wait(0.3) or save(journal, place, state)
        )
        new.deposit("alice", 5, "a gift")
    ended.set()
    with NewestBank.replicated(node, "later") as newest:
        assert newest.deposit("alice", 1) == 6


@pytest.mark.long
def test_programs_are_replaced_one_after_the_other(make_node: MakeNode) -> None:
    """In a cluster of three, each ends and comes back with the new class: no call fails meanwhile, and the last brings the new version."""
    ports = Ports.free(3)
    members = {f"n{number}": f"{HOST}:{ports.peer[number]}" for number in range(3)}
    nodes = [
        make_node(
            name,
            name=name,
            client=f"{HOST}:{ports.client[number]}",
            peer=members[name],
            cluster=members,
            election_timeout_ms=500,
        )
        for number, name in enumerate(members)
    ]
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(Node.start, nodes))
    banks: list[Bank | NewBank] = [Bank.replicated(node, "bank") for node in nodes]
    for number, node in enumerate(nodes):
        banks[number].close()
        node.close()
        assert banks[number - 1].within(30).deposit("alice", 1) == 2 * number + 1
        new = banks[number] = NewBank.replicated(node.start(), "bank")
        assert new.within(30).deposit("alice", 1) == 2 * number + 2
        if number < 2:
            with pytest.raises(raftkv.Unavailable, match="not active until the programs on all nodes support it"):
                new.deposit("alice", 1, "a gift")
    assert new.deposit("alice", 1, "a gift") == 7
    for bank in banks:
        assert bank.accounts_of(["alice"]) == {"alice": Account(7, ["", "a gift"])}
        bank.close()


def test_the_newest_common_version_is_used() -> None:
    """If a process has skipped a version, that differs from the minimum of their newest versions."""
    ours = {"a": [1, 3], "b": [1, 2], "c": [1], "d": [2], "e": [1]}
    theirs = {"a": [1, 2], "b": [1, 2, 3], "d": [1], "e": [1], "f": [1]}
    assert common_versions([ours, theirs]) == {"a": 1, "b": 2, "e": 1}
    assert common_versions([ours]) == {"a": 3, "b": 2, "c": 1, "d": 2, "e": 1}


def _refusal(old: Bank) -> bool:
    try:
        old.since()
    except raftkv.Unavailable as error:
        return "run the same code everywhere" in str(error)
    return False


@pytest.mark.long
def test_a_command_that_was_changed_in_the_same_version_is_refused(node: Node) -> None:
    """Other names or types of parameters are noticed before the program follows, and the others go on."""

    class Renamed(Bank):
        @raftkv.command
        def deposit(self, who: str, amount: int, note: str = "") -> int:
            """Should be version 2."""
            return super().deposit(who, amount)

    class Retyped(Bank):
        @raftkv.command
        def deposit(self, who: str, amount: str) -> int:  # type: ignore[override]  # what is tested
            """Should be version 2, too."""
            return super().deposit(who, int(amount))

    with Bank.replicated(node, "changed") as bank:
        with pytest.raises(
            UnknownFormat, match=r"has the parameters \['who', 'amount'\] in other programs, .* give .* another version"
        ):
            Renamed.replicated(node, "changed")
        with pytest.raises(UnknownFormat, match="amount changed from int to str"):
            Retyped.replicated(node, "changed")
        assert bank.deposit("alice", 1) == 1


def test_python_in_development_mode_checks_all_machines(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """`python -X dev` needs no change of the program."""
    monkeypatch.setattr(proxy, "sys", SimpleNamespace(flags=SimpleNamespace(dev_mode=True)))
    with (
        Clock.replicated(node, "development") as clock,
        pytest.raises(raftkv.InvalidRequest, match="not deterministic"),
    ):
        clock.act()


@pytest.mark.long
def test_a_consistent_query_waits_for_what_others_have_written(node: Node) -> None:
    """Another one answers at once, with what this process has."""
    with Bank.replicated(node, "late reader") as bank, Bank.replicated(node, "late reader") as late:
        late.deposit("alice", 1)
        with late._replica._follower.lock:  # type: ignore[attr-defined]  # so that it hears nothing
            assert bank.deposit("alice", 1) == 2
            assert late.balance("alice") == 1
            with pytest.raises(raftkv.Unavailable, match=r"did not catch up within 0\.2 s"):
                late.within(0.2).consistent().balance("alice")
        assert late.consistent().balance("alice") == 2


@pytest.mark.long
def test_a_call_in_a_version_that_was_replaced_meanwhile_is_made_in_the_new_one(node: Node) -> None:
    """A caller that has not heard yet sends the old version, which nobody runs, and then the new one."""
    node.client.hset("late:programs", "n2", msgspec.json.encode({"deposit": [1]}))
    with raftkv.connect(node.url) as client, NewBank.replicated(client, "late") as late:
        node.client.delete("late:programs")
        with late._replica._follower.lock, NewBank.replicated(client, "late") as other:  # type: ignore[attr-defined]  # so that it hears nothing
            assert other.deposit("alice", 5, "new") == 5
        assert late.deposit("alice", 1) == 6
        assert late.accounts_of(["alice"])["alice"].notes == ["new", ""]


@pytest.mark.parametrize("kind", [Aliases, Chance, Clock, Hidden, Identity, Order, Unsaved, Writing])
def test_development_mode_names_what_is_not_deterministic(node: Node, kind: type[Names]) -> None:
    """It is refused before others hear of it, so the program can be fixed and go on."""
    with kind.replicated(node, kind.__name__, check=True) as careless:
        careless.join(["a", "b", "c", "d", "e", "f"])
        with pytest.raises(raftkv.InvalidRequest, match=rf"^{kind.__name__}\.act (was not sent|is a query)"):
            _act_twice(careless)
        careless.join(["g"])


def _act_twice(machine: Any) -> None:
    """Some of them do well once."""
    machine.act()
    machine.act()


@pytest.mark.long
def test_constants_are_no_part_of_the_state(node: Node) -> None:
    """Class constants may have any type, and are readable in methods and through the replicated machine."""

    class Limited(raftkv.Machine):
        WORD: ClassVar[re.Pattern[str]] = re.compile("[a-z]+")
        most: Final = 2
        words: list[str] = field(default_factory=list)

        @raftkv.command
        def add(self, word: str) -> int:
            if len(self.words) == self.most or not self.WORD.fullmatch(word):
                raise ValueError(word)
            self.words.append(word)
            return len(self.words)

    with Limited.replicated(node, "limited", check=True) as limited:
        assert [limited.add("one"), limited.add("two")] == [1, limited.most]
        with pytest.raises(ValueError, match="three"):
            limited.add("three")


def test_a_constant_that_could_change_is_refused(node: Node) -> None:
    """A dict that may not be replaced may be filled all the same, and would be in no checkpoint."""

    class Full(raftkv.Machine):
        accounts: Final[dict[str, int]] = field(default_factory=dict)

        @raftkv.command
        def open(self, name: str) -> None:
            self.accounts[name] = 0

    with pytest.raises(raftkv.InvalidSettings, match=r"Full\.accounts is mutable but Final"):
        Full.replicated(node, "full")


@pytest.mark.long
def test_a_command_may_not_ask_the_cluster(node: Node) -> None:
    """Every process would ask for it, and the first would wait for itself; the error is the same everywhere, and comes at once."""
    banks: list[Bank] = []

    class Outer(raftkv.Machine):
        @raftkv.command
        def act(self) -> int:
            return banks[0].deposit("alice", 1)

    with Bank.replicated(node, "inner") as bank, Outer.replicated(node, "outer") as outer:
        banks.append(bank)
        with pytest.raises(raftkv.InvalidRequest, match=r"Outer\.act calls deposit on the replicated machine inner"):
            outer.act()
        assert bank.deposit("alice", 1) == 1


@pytest.mark.long
def test_a_node_that_has_ended_is_no_place_to_read_from(make_node: MakeNode) -> None:
    """Reads raise an error instead of returning a state that can no longer advance."""
    node = make_node()
    with node:
        bank = Bank.replicated(node, "bank")
        bank.deposit("alice", 1)
    with pytest.raises(raftkv.Unavailable, match="is not running"):
        bank.balance("alice")
    with pytest.raises(raftkv.Unavailable, match="is not running"):
        bank.deposit("alice", 1)
    bank.close()
    with node, Bank.replicated(node, "bank") as again:
        assert again.balance("alice") == 1
        again.close()
        with pytest.raises(raftkv.Unavailable, match="it was closed"):
            again.balance("alice")


def test_a_client_that_was_closed_is_no_place_to_read_from(node: Node) -> None:
    """As a node that has ended: nothing that others write would ever be seen."""
    with raftkv.connect(node.url) as client:
        bank = Bank.replicated(client, "closed client")
        bank.deposit("alice", 1)
    with pytest.raises(raftkv.Unavailable, match="client has been closed"):
        bank.balance("alice")
    bank.close()


def test_a_class_that_cannot_be_replicated_is_refused(node: Node) -> None:
    """Before anything is stored, with a message that names the method and what is wrong."""

    class Silent(raftkv.Machine):
        @raftkv.command
        def add(self, amount):  # type: ignore[no-untyped-def]  # what is tested
            """Says nothing of its types."""

    class Loose(raftkv.Machine):
        @raftkv.command
        def add(self, *amounts: int) -> None:
            """Says not how many."""

    class Taken(raftkv.Machine):
        @raftkv.command
        def close(self) -> None:
            """Means something else."""

    class Unknown(raftkv.Machine):
        @raftkv.command
        def add(self, amount: dict[list[int], int] | dict[str, int]) -> None:
            """Has a type that cannot be told from another."""

    class Old(raftkv.Machine):
        @raftkv.command
        def add(self) -> None:
            """The first version."""

        @raftkv.command(version=2, name="add")
        def add_more(self) -> None:
            """The second, under another name."""

    class Begun(raftkv.Machine):
        count: int

    class Timed(raftkv.Machine):
        now: datetime = datetime(2026, 1, 1, tzinfo=UTC)

    for kind, message in (
        (Timed, r"Timed\.now needs another name"),
        (Begun, r"Begun\(\) does not give an initial state"),
        (Silent, "Silent.add has no annotation for amount, return"),
        (Loose, r"Loose.add takes \*amounts: 'int'"),
        (Taken, "Taken.close needs another name"),
        (Unknown, "Unknown.add has a type that cannot be stored"),
        (Old, "the newest version of the command add of Old must be the method add"),
    ):
        with pytest.raises(raftkv.InvalidSettings, match=message):
            kind.replicated(node, "refused")
    assert not node.client.exists("refused:programs")


@pytest.mark.long
def test_a_machine_may_save_itself_in_its_own_way(node: Node) -> None:
    """`snapshot` and `restore` can be overridden; checkpoints and exceptions then use them."""

    class Words(raftkv.Machine):
        def __init__(self) -> None:
            self.words: list[str] = []

        def snapshot(self) -> bytes:
            return " ".join(self.words).encode()

        def restore(self, snapshot: bytes) -> None:
            self.words = snapshot.decode().split()

        @raftkv.command
        def add(self, word: str) -> int:
            self.words.append(word)
            return 1 // len(word)

        @raftkv.query
        def all(self) -> list[str]:
            return self.words

    with Words.replicated(node, "words", check=True) as words:
        words.add("one")
        with pytest.raises(ZeroDivisionError):
            words.add("")
        words.add("two")
        assert words.all() == ["one", "two"]


@pytest.mark.long
def test_a_state_that_cannot_be_saved_is_no_end(node: Node) -> None:
    """What msgspec cannot store cannot be in a checkpoint; the records are there, and the machine goes on."""

    class Large(raftkv.Machine):
        numbers: list[int] = field(default_factory=list)

        @raftkv.command
        def add(self, power: int) -> int:
            self.numbers.append(2**power)
            return len(self.numbers)

    with Large.replicated(node, "large") as large:
        assert large.add(100) == 1
        large._replica._follower.take_snapshot()  # type: ignore[attr-defined]  # as it comes when the journal is long
        assert large.add(1) == 2
        with Large.replicated(node, "large") as later:
            assert later.add(1) == 3


@pytest.mark.long
def test_a_signal_is_not_taken_for_what_a_command_raises(node: Node) -> None:
    """Otherwise SIGTERM during a command would undo that command in this process only."""

    class Interrupted(raftkv.Machine):
        count: int = 0

        @raftkv.command
        def add(self) -> int:
            self.count += 1
            if threading.current_thread() is threading.main_thread():
                raise SystemExit  # as a handler of signals does
            return self.count

    with Interrupted.replicated(node, "interrupted") as machine:
        machine.add()
        with Interrupted.replicated(node, "interrupted") as later:
            assert later.add() == 2


INTERRUPTED = """
import os, signal, socket, threading
import raftkv

class Silent(raftkv.Machine):
    pass

def interrupt():
    connection, _ = listener.accept()
    connection.recv(1)
    os.kill(os.getpid(), signal.SIGINT)
    threading.Event().wait()  # with the connection open

signal.signal(signal.SIGINT, signal.default_int_handler)  # what runs in the background of a shell ignores it otherwise
listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=interrupt, daemon=True).start()
Silent.replicated(raftkv.connect(f"raftkv://127.0.0.1:{listener.getsockname()[1]}"), "silent")
"""


@pytest.mark.long
def test_a_program_may_be_interrupted_while_a_machine_begins() -> None:
    """It ends at once, and not when the time is over that the machine had to come to the newest state."""
    ended = subprocess.run([sys.executable, "-c", INTERRUPTED], capture_output=True, text=True, timeout=30, check=False)
    assert ended.stderr.rstrip().endswith("KeyboardInterrupt")


@pytest.mark.long
def test_no_exception_of_a_command_stops_the_machine(node: Node) -> None:
    """An exception of asyncio or of a program that is none of `Exception` would end all processes that run the command, and those that
    come later."""

    class Careless(raftkv.Machine):
        count: int = 0

        @raftkv.command
        def add(self, fail: bool) -> int:
            self.count += 1
            if fail:
                raise asyncio.CancelledError
            return self.count

    with Careless.replicated(node, "careless") as machine:
        with pytest.raises(asyncio.CancelledError):
            machine.add(True)
        assert machine.add(False) == 1
        with Careless.replicated(node, "careless") as later:
            assert later.add(False) == 2


@pytest.mark.long
def test_a_machine_waits_for_no_node_that_is_gone(make_node: MakeNode) -> None:
    """Whatever its client wants of writes: a command that is on too few nodes has still come to something, which its caller must hear; and
    the journal must not grow until the last node is back."""
    with make_node(grows=True) as node:
        with make_node("standby", name="n2", join=str(node._settings.peer), standby=True):
            pass
        with raftkv.connect(node.url) as client, Bank.replicated(client.writing("all"), "all") as bank:
            assert bank.deposit("alice", 5) == 5
            with pytest.raises(ValueError, match="alice"):
                bank.deposit("alice", -7)
            wait_until("a checkpoint", lambda: client.exists("all:checkpoint"), 10)


@pytest.mark.long
def test_to_show_a_machine_waits_for_no_command(node: Node) -> None:
    """The lock may never be released, as under a debugger or after a fork."""
    with Bank.replicated(node, "shown") as bank, ThreadPoolExecutor(1) as other:
        with bank._replica._follower.lock:  # type: ignore[attr-defined]
            shown = other.submit(repr, bank)
            assert "busy with a command" in shown.result(10)
        assert repr(bank) == "<replicated Bank(accounts={}, opened=None)>"
