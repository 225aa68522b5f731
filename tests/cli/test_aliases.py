"""The released spellings of renamed commands, options, choices and JSON fields still work, and the help hides them."""

import re

import click
import pytest
from click.testing import CliRunner

from raftkv_cli.chaos.nemesis import Kind
from raftkv_cli.chaos.run import _with_old_names
from raftkv_cli.main import main
from tests.cli.config.settings import commands

COMMANDS = dict(commands())


def parse(path, *arguments):
    return COMMANDS[path].make_context(path[-1], list(arguments)).params


@pytest.mark.parametrize(
    ("path", "old", "new"),
    [
        (("verify",), ["--storm-ms", "200"], ["--fault-ms", "200"]),
        (("verify",), ["--go-on"], ["--keep-going"]),
        (("verify", "sweep"), ["--go-on"], ["--keep-going"]),
        (("verify", "sweep"), ["--workload", "suspicion"], ["--workload", "uncertain tail"]),
    ],
)
def test_old_arguments_mean_the_same_as_the_new_ones(path, old, new):
    """Both spellings give the same values, which differ from the defaults."""
    assert parse(path, *old) == parse(path, *new) != parse(path)


def test_verify_rot_runs_verify_corruption():
    """Both names print the same result."""
    old, new = (CliRunner().invoke(main, ["verify", name, "--lengths", "0,0,0"]) for name in ("rot", "corruption"))
    assert (old.exit_code, old.output) == (0, new.output)


@pytest.mark.parametrize(
    ("path", "old", "new"),
    [
        (["verify"], "rot", "corruption"),
        (["verify"], "storm-ms", "fault-ms"),
        (["verify"], "go-on", "keep-going"),
        (["verify", "sweep"], "go-on", "keep-going"),
        (["verify", "sweep"], "suspicion", "uncertain tail"),
    ],
)
def test_the_help_shows_only_the_new_spelling(path, old, new):
    """The old spelling is hidden."""
    text = CliRunner().invoke(main, [*path, "--help"]).output
    assert new in text
    assert not re.search(rf"\b{old}\b", text)


def test_the_released_fields_of_the_chaos_report_keep_the_released_fault_names():
    """These are the keys that release 0.1.0 put in `actions` and `in_vain`."""
    kinds = (Kind.ONE_WAY, Kind.BRIDGE, Kind.RESETS, Kind.CORRUPT_LOG, Kind.DELAY)
    released = ["cut one way", "cut all but a bridge", "reset storm", "rot log", "delay"]
    assert list(_with_old_names({str(kind): 1 for kind in kinds})) == released


def test_every_command_and_visible_option_has_help():
    """The CLI reference is generated from the help texts."""
    missing = [" ".join(path) for path, command in COMMANDS.items() if not command.help]
    missing += [
        " ".join([*path, option.opts[0]])
        for path, command in COMMANDS.items()
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden and not option.help
    ]
    assert missing == []
