"""Runs the history commands of the command line against running nodes."""

import json

from click.testing import CliRunner

from raftkv_cli.main import main


def run(where, *arguments, exit_code=0):
    result = CliRunner().invoke(main, [*map(str, arguments), "--server", where.url], catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.stdout if exit_code in (0, 4) else result.output


def writes(where, *arguments):
    return [json.loads(line) for line in run(where, "history", *arguments, "--json").splitlines()]


def position(where):
    """Return the position of the present."""
    where.client.set("mark", "")
    where.client.delete("mark")
    return writes(where, "--key", "mark")[-1]["position"]
