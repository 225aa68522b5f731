"""`raftkv shell` without a terminal: commands from arguments, from standard input, and from a scripted prompt."""

from collections.abc import Iterable
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftkv.admin.servers import client_settings
from raftkv.client import Dedicated
from raftkv.client.replies import Answer
from raftkv.errors import ReplyError, Unavailable
from raftkv_cli.main import main
from raftkv_cli.shell import history as histories
from raftkv_cli.shell.command import Shell, interact
from raftkv_cli.shell.history import History, history_path, is_secret
from raftkv_cli.shell.prompt import Prompt, completions
from raftkv_cli.shell.quoting import words_of
from tests.cli.fake_cluster import Answering, answering
from tests.cli.fake_node import bulk


def answer(request: list[bytes]) -> bytes | None:
    """A node on which some things go wrong."""
    match request:
        case [b"GET", b"hash"]:
            return b"-WRONGTYPE no\r\n"
        case [b"GET", key]:
            return bulk(key)
        case [b"PUBLISH", _, b"lost"] | [b"PING", b"gone"]:
            return None
        case [b"SUBSCRIBE", channel]:
            return (
                b"*3\r\n"
                + bulk(b"subscribe")
                + bulk(channel)
                + b":1\r\n*3\r\n"
                + bulk(b"message")
                + bulk(channel)
                + bulk(b"hello")
            )
        case [b"EXEC"]:
            return b"*2\r\n:1\r\n-WRONGTYPE no\r\n"
    return b"+OK\r\n"


def run(*arguments: str, stdin: bytes = b"", handler: Answering = answer) -> tuple[Result, list[list[bytes]]]:
    """What `raftkv shell` does with `arguments` and `stdin`; and the commands that the node was asked."""
    asked: list[list[bytes]] = []

    def remember(request: list[bytes]) -> bytes | None:
        asked.append(request)
        return handler(request)

    with answering(remember) as node:
        result = CliRunner().invoke(
            main, ["shell", "--server", node.address, "--timeout", "0.5", *arguments], input=stdin
        )
    return result, asked


def test_one_command_is_given_as_arguments() -> None:
    """What follows the name of the command is its own, options of this program too; a program gets what the reply holds."""
    result, asked = run("GET", "a b")
    assert (result.exit_code, result.stdout, asked) == (0, "a b\n", [[b"GET", b"a b"]])
    assert run("PING", "--help")[1] == [[b"PING", b"--help"]]


def test_one_command_that_is_refused_fails() -> None:
    """The exit code is 1, and the node's words go to standard error."""
    result, _ = run("GET", "hash")
    assert (result.exit_code, result.stdout, result.stderr) == (1, "", "(error) WRONGTYPE no\n")


def test_commands_from_standard_input_are_said_in_order() -> None:
    """One a line, with quotes; empty lines are nothing. All were done: exit code 0."""
    result, asked = run(stdin=b"GET \"a\\x00\"\n\n  \nGET 'x y'\r\nPING")
    assert (result.exit_code, result.stdout_bytes) == (0, b"a\0\nx y\nOK\n")
    assert asked == [[b"GET", b"a\0"], [b"GET", b"x y"], [b"PING"]]


@pytest.mark.parametrize(
    ("line", "says"), [(b"GET hash", "line 2: (error) WRONGTYPE"), (b'GET "', "line 2: (error) a quote")]
)
def test_a_line_that_is_refused_is_named_and_the_rest_goes_on(line: bytes, says: str) -> None:
    """The exit code is 1 at the end; the lines behind it were said."""
    result, _ = run(stdin=b"GET a\n" + line + b"\nGET c\n")
    assert (result.exit_code, result.stdout) == (1, "a\nc\n")
    assert says in result.stderr


def test_a_transaction_with_a_line_that_cannot_be_read_does_not_happen() -> None:
    """What is left of it is not executed without that line, nor are those after it, which would stand alone."""
    result, asked = run(stdin=b'MULTI\nSET a "1\nSET b 2\nEXEC\nSET c 3\n')
    assert (result.exit_code, result.stdout, asked) == (1, "OK\n", [[b"MULTI"]])
    assert "line 2: a quote is not closed. The transaction was not applied" in result.stderr


def test_an_error_inside_a_reply_is_a_failure() -> None:
    """A command of a transaction failed, so the exit code is 1."""
    assert run(stdin=b"MULTI\nPING\nEXEC\n")[0].exit_code == 1


def test_a_subscription_that_is_refused_after_a_break_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    answers: list[Answer] = [[b"subscribe", b"c", 1], ReplyError("NOPERM no")]

    def break_off(connection: Dedicated) -> Answer:
        raise Unavailable("it broke")

    monkeypatch.setattr(Dedicated, "say", lambda connection, *args: answers.pop(0))
    monkeypatch.setattr(Dedicated, "listen", break_off)
    result, _ = run("SUBSCRIBE", "c")
    assert (result.exit_code, result.stdout) == (1, "subscribe\nc\n1\n")
    assert result.stderr.endswith("(error) NOPERM no\n")


def test_an_unknown_outcome_ends_the_lines() -> None:
    """The exit code is 3, the line is named, and none behind it is said, since it may rest on it."""
    result, asked = run(stdin=b"GET a\nPUBLISH c lost\nGET b\n")
    assert (result.exit_code, result.stdout) == (3, "a\n")
    assert "line 2" in result.stderr
    assert [b"GET", b"b"] not in asked


def test_a_line_that_no_node_answers_ends_the_lines() -> None:
    """The exit code is 1 when it surely did not happen: here the transaction's connection broke before its end."""
    result, asked = run(stdin=b"MULTI\nPING gone\nEXEC\n")
    assert result.exit_code == 1
    assert "line 2" in result.stderr
    assert "transaction did not happen" in result.stderr
    assert [b"EXEC"] not in asked


class Played(Prompt):
    """A prompt at which a test types; it interrupts where there is None."""

    def __init__(self, lines: Iterable[str | None]) -> None:
        super().__init__(list, None)
        self._lines = iter(lines)
        self.prompts: list[str] = []
        self.kept: list[str] = []

    def read(self, prompt: str) -> str | None:
        self.prompts.append(prompt)
        line = next(self._lines, "")
        if line is None:
            raise KeyboardInterrupt
        return line or None

    def keep(self, line: str) -> None:
        self.kept.append(line)


def played(*lines: str | None) -> tuple[Played, list[list[bytes]]]:
    """What the prompt showed and kept, and the commands that the node was asked."""
    asked: list[list[bytes]] = []

    def remember(request: list[bytes]) -> bytes | None:
        asked.append(request)
        return answer(request)

    prompt = Played(lines)
    with answering(remember) as node:
        connection = Dedicated(client_settings(node.address, 0.5))
        interact(Shell(connection, pretty=True), prompt)
        connection.close()
        prompt.prompts = [shown.replace(node.address, "node") for shown in prompt.prompts]
    return prompt, asked


def test_a_prompt_shows_where_and_whether_commands_are_queued(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """Replies are formatted, an interrupted line is dropped, and a lost transaction is reported and ended."""
    prompt, asked = played("GET a", None, "MULTI", "PING gone", "GET hash", 'GET "', "help", "quit", "GET never")
    assert prompt.prompts == [
        "node> ",
        "node> ",
        "node> ",
        "node(TX)> ",
        "not connected> ",
        "node> ",
        "node> ",
        "node> ",
    ]
    assert asked == [[b"GET", b"a"], [b"MULTI"], [b"PING", b"gone"], [b"GET", b"hash"]]
    output = capfdbinary.readouterr().out.decode()
    assert output.startswith('"a"\n\nOK\n(error) the connection is gone')
    assert "(error) WRONGTYPE no\n(error) a quote is not closed; it was not sent\nType any command" in output


def test_the_prompt_reports_an_unknown_outcome(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """It is no error of the node, and the shell goes on."""
    _, asked = played("PUBLISH c lost", "GET a")
    assert capfdbinary.readouterr().out.startswith(b"(outcome unknown) ")
    assert asked[-1] == [b"GET", b"a"]


def test_passwords_are_not_remembered() -> None:
    """AUTH and its like are not kept, not even when the quotes are wrong."""
    prompt, _ = played(
        "GET a",
        "AUTH secret",
        "auth 'secret",
        "HELLO 3 AUTH u secret",
        "ACL SETUSER u >secret",
        "CONFIG SET x y requirepass s",
        "PING",
    )
    assert prompt.kept == ["GET a", "PING"]
    assert not is_secret(words_of(b"HELLO 3"))


def test_a_history_is_for_its_author_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is below XDG_STATE_HOME, readable by nobody else, and holds the last lines, with any bytes."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(histories, "MAX_LINES", 3)
    path = history_path()
    assert path == tmp_path / "raftkv" / "history"
    history = History(path)
    assert history.load() == []
    lines = [f"GET {number}" for number in range(6)] + ["GET \udcff\u2028x"]
    for line in lines:
        history.add(line)
    assert (
        path.stat().st_mode & 0o077 == 0 or path.stat().st_mode & 0o777 == 0o666
    )  # the latter where there is no such thing
    assert history.load() == lines[-3:]
    assert path.read_bytes().count(b"\n") == 3
    assert [file.name for file in path.parent.iterdir()] == ["history"]
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setattr(Path, "home", lambda: tmp_path)
    assert history_path() == tmp_path / ".local" / "state" / "raftkv" / "history"


def test_names_of_commands_are_completed() -> None:
    """In the case that was typed; what is inside a container only behind its name."""
    names = ["CLIENT", "CLIENT ID", "CLIENT INFO", "GET", "GETDEL"]
    assert completions("", names) == ["CLIENT ", "GET ", "GETDEL "]
    assert completions("ge", names) == ["get ", "getdel "]
    assert completions("CLIENT I", names) == ["CLIENT ID ", "CLIENT INFO "]
    assert completions("GET k", names) == []
