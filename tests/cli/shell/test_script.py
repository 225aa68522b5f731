"""Command files, in the forms that redis-cli accepts."""

import io

import pytest
from click.testing import CliRunner

from raftkv.client.raw_replies import Status, Verbatim
from raftkv.errors import InvalidRequest, ReplyError
from raftkv_cli.main import main
from raftkv_cli.shell.render import for_terminal
from raftkv_cli.shell.script import steps_of
from tests.cli.fake_cluster import answering
from tests.support.text.saved import SAVED


def commands(data):
    return [step.words for step in steps_of(io.BytesIO(data)) for _ in range(step.repeat)]


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
def test_the_first_command_survives_any_encoding(save):
    """A BOM must not spoil MULTI, or the rest of the transaction would run without it."""
    assert commands(save("MULTI\nSET a é\nEXEC\n")) == [[b"MULTI"], [b"SET", b"a", "é".encode()], [b"EXEC"]]


def test_values_in_resp_are_not_commands():
    """RESP and command lines may be mixed, as for redis-cli --pipe."""
    data = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\n\r\nflushall\r\n\r\nPING\r\n"
    assert commands(data) == [[b"SET", b"k", b"\r\nflushall\r\n"], [b"PING"]]


@pytest.mark.parametrize(
    "start", [b"*x\r\n", b"$8\r\n", b"*2\r\n$2\r\nGET\r\n", b"*1\r\n$99\r\n", b"*1\r\n", b"REDIS0010\n"]
)
def test_nothing_runs_after_malformed_resp(start):
    """The following line may be a value."""
    with pytest.raises(InvalidRequest, match="line 1"):
        next(steps_of(io.BytesIO(start + b"flushall\r\n")))


def test_counts_comments_and_quit():
    """A number repeats a command, and nothing is read after quit."""
    assert commands(b"# note\n2 INCR a\n\nQuit\nDEL a\n") == [[b"INCR", b"a"]] * 2


def test_a_file_that_ends_inside_a_transaction_fails():
    """Its commands were only queued."""
    with answering(lambda request: b"+OK\r\n") as node:
        result = CliRunner().invoke(main, ["shell", "--server", node.address], input="MULTI\nSET a 1\n")
    assert (result.exit_code, "not applied" in result.stderr) == (1, True)


@pytest.mark.parametrize("answer", [Status(b"\x1b[2J"), Verbatim(b"\x1b[2J"), b"\x1b[2J", ReplyError("ERR \x1b[2J")])
def test_no_reply_reaches_a_terminal_as_an_escape_sequence(answer):
    """Errors quote the request, and CLIENT LIST shows what other clients have sent."""
    assert b"\\x1b[2J" in for_terminal([b"CLIENT", b"LIST"], answer)
