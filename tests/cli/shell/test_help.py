"""The shell's help has the syntax of every command, and that syntax agrees with the command table."""

import re
from collections.abc import Iterator

import pytest
from click.testing import CliRunner

from raftkv.errors import InvalidRequest
from raftkv.kv.commands.table import SPECS
from raftkv_cli.main import main
from raftkv_cli.shell.help import help_on
from raftkv_cli.shell.syntax import SYNTAX
from tests.cli.fake_cluster import answering


def shortest(tokens: Iterator[str]) -> int:
    """Return the least number of words that fits a syntax, up to the end of the present bracket."""
    choices = [0]
    for token in tokens:
        if token in ("]", ">"):
            break
        if token == "|":
            choices.append(0)
        elif token in ("[", "<"):
            inner = shortest(tokens)
            choices[-1] += inner if token == "<" else 0
        elif token != "...":
            choices[-1] += 1
    return min(choices)


def test_every_command_has_a_syntax_with_its_arity() -> None:
    assert set(SYNTAX) == {name for name, spec in SPECS.items() if not spec.subcommands}
    lengths = {name: shortest(iter(re.findall(r"[][<>]|[^][<> ]+", line))) for name, line in SYNTAX.items()}
    assert {name: length for name, length in lengths.items() if length != abs(SPECS[name].arity)} == {}
    assert [name for name, line in SYNTAX.items() if SPECS[name].arity > 0 and "[" in line] == []


def test_every_command_and_subcommand_has_help() -> None:
    for spec in SPECS.values():
        assert help_on([spec.name.encode()]).startswith(spec.name.upper())
        for one in spec.subcommands:
            syntax, summary, *_ = help_on([spec.name.encode(), one.name.upper().encode()]).splitlines()
            assert syntax.startswith(f"{spec.name} {one.name}".upper())
            assert summary.strip() == f"{one.summary}."


def test_the_groups_of_the_overview_cover_all_commands() -> None:
    overview = help_on([])
    assert ".md" not in overview
    lines = [line for group in overview.splitlines()[-1].split() for line in help_on([group.encode()]).splitlines()]
    assert {line.split()[0].lower() for line in lines if not line.startswith(" ")} == set(SPECS)


def test_help_says_how_a_command_differs_from_redis() -> None:
    assert "Refused" in help_on([b"SHUTDOWN"])
    assert [name for name in SPECS if ".md" in help_on([name.encode()])] == []


def test_help_may_stand_before_a_whole_command() -> None:
    assert help_on([b"get", b"greeting"]) == help_on([b"GET"])
    assert help_on([b"config get"]) == help_on([b"CONFIG", b"GET", b"maxclients"])


@pytest.mark.parametrize("words", [[b"NOSUCH"], [b"@nosuch"], [b"CONFIG", b"NOSUCH"], [b""], [b"\xff"]])
def test_an_unknown_topic_is_an_error(words: list[bytes]) -> None:
    with pytest.raises(InvalidRequest):
        help_on(words)


@pytest.mark.parametrize(
    ("arguments", "stdin", "code", "output"),
    [
        (["help", "GET"], b"", 0, "GET key\n"),
        ([], b"HELP get\r\nhelp ttl\n", 0, "GET key\n"),
        (["help", "NOSUCH"], b"", 1, ""),
        ([], b"help NOSUCH\nhelp GET\n", 1, "GET key\n"),
    ],
)
def test_the_shell_answers_help_itself(arguments: list[str], stdin: bytes, code: int, output: str) -> None:
    asked: list[list[bytes]] = []
    with answering(asked.append) as node:
        result = CliRunner().invoke(main, ["shell", "--server", node.address, *arguments], input=stdin)
    assert (result.exit_code, asked) == (code, [])
    assert result.stdout.startswith(output)
