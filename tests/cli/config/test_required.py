"""The help calls a node's setting required only where it is."""

import re

import click
import pytest
from click.testing import CliRunner

from raftkv.server.config.settings import flag
from raftkv_cli.config.single_node import _OF_A_MEMBER
from raftkv_cli.main import main

NEEDED = {"--name", "--data-dir", "--client", "--peer"}


def help_of(*command: str) -> str:
    return " ".join(click.unstyle(CliRunner().invoke(main, [*command, "--help"]).output).split())


def missing(*arguments: str) -> set[str]:
    return set(re.findall(r"(--[\w-]+) is missing", CliRunner().invoke(main, arguments).output))


def test_the_help_of_a_node_says_when_its_options_are_required() -> None:
    text = help_of("node")
    assert re.findall(r"\[required[^]]*\]", text) == ["[required unless the node is standalone]"] * len(NEEDED)
    conditions = text.partition("It is not standalone if")[2].partition(". ")[0]
    assert set(re.findall(r"--[\w-]+", conditions)) == {"--config", "--peer", *map(flag, _OF_A_MEMBER)}
    assert missing("node", "--standby") == NEEDED


@pytest.mark.parametrize("command", ["check", "show"])
def test_a_config_command_marks_as_many_options_as_it_misses(command: str) -> None:
    assert help_of("config", command).count("[required") == len(missing("config", command))
