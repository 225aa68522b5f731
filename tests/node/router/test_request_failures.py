"""No request ends the node: not a deeply nested one, and not one that meets a bug in a parser."""

import pytest

from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import OK, Failure
from raftkv.node.router.frontend import fast_path, pipeline, pipeline_batching, transactions
from raftkv.node.router.frontend.commands.dispatch import LocalCommands
from raftkv.node.router.frontend.local_dispatch import REQUEST_FAILED
from tests.node.router.harness import RouterHarness

ONCE = [b"RAFTKV.ONCE", b"0" * 32, b"1", b"0"]


def in_exec(request):
    return [b"raftkv.exec", b"0", b"%d" % len(request), *request]


def in_once(request):
    return [*ONCE, *request]


def in_complete(request):
    return [b"raftkv.task.complete", b"id", b"1", b"", b"%d" % len(request), *request]


WRAPPERS = {"exec": in_exec, "once": in_once, "complete": in_complete}


@pytest.fixture
def harness():
    harness = RouterHarness()
    harness.router.open(2, "")
    harness.lead()
    return harness


@pytest.mark.parametrize(
    "wrappers",
    [["exec"], ["once"], ["exec", "once"], ["once", "exec"], ["complete", "exec"], ["complete"] * 2 + ["exec"]],
)
def test_nested_wrappers_are_refused_without_recursion(wrappers):
    """RAFTKV.EXEC and RAFTKV.ONCE nested in each other get an ordinary error, at any depth."""
    request = [b"SET", b"k", b"v"]
    for wrapper in wrappers * 1000:
        request = WRAPPERS[wrapper](request)
    harness = RouterHarness()
    harness.lead()
    harness.do([b"RAFTKV.SESSION", ONCE[1]], request)
    harness.commit()
    reply = harness.answers()[-1]
    assert isinstance(reply, Failure)
    assert reply.code == "ERR"
    assert not harness.replica.machine.faults


def test_only_the_known_wrappers_contain_other_commands():
    """A new command that parses other commands must be refused inside the wrappers too."""
    assert {name for name, spec in SPECS.items() if spec.compose is not None} == {
        "raftkv.exec",
        "raftkv.import",
        "raftkv.once",
        "raftkv.task.complete",
    }


@pytest.fixture
def broken_parser(monkeypatch):
    """Parsing SPOP raises an unexpected exception, on every path."""
    for module, name in (
        (pipeline, "parse_request"),
        (pipeline_batching, "parse_request"),
        (fast_path, "parse_as"),
        (transactions, "parse_as"),
    ):
        original = getattr(module, name)

        def parse(*args, original=original):
            if any(isinstance(each, list) and each[0] == b"SPOP" for each in args):
                raise KeyError("a bug")
            return original(*args)

        monkeypatch.setattr(module, name, parse)


@pytest.mark.usefixtures("broken_parser")
@pytest.mark.parametrize("before", [[], ["SET a 1"]])
def test_a_parser_bug_ends_only_its_connection(harness, before):
    """Earlier requests are answered, the exception is reported, and other clients are served."""
    harness.do(*before, "SPOP s")
    harness.commit()
    assert harness.answers() == [OK] * len(before) + [REQUEST_FAILED]
    assert harness.deliveries[-1][3]
    assert [type(fault) for fault in harness.replica.machine.faults] == [KeyError]
    assert harness.do("ECHO x", connection=2) == [b"x"]


@pytest.mark.usefixtures("broken_parser")
def test_a_parser_bug_aborts_its_transaction(harness):
    """Nothing of the transaction is executed."""
    assert harness.do("MULTI", "SET a 1", "SPOP s", "EXEC")[-1] == transactions.ABORTED


def test_a_bug_in_a_local_command_ends_only_its_connection(harness, monkeypatch):
    """Commands that the node answers itself parse their arguments as they run."""
    monkeypatch.setattr(LocalCommands, "execute", lambda *args: 1 // 0)
    assert harness.do("PING", "PING") == [REQUEST_FAILED]
    assert harness.deliveries[-1][3]
