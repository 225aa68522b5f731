"""Runs the commands, and a program without a lasting disk."""

import json
import os
import sys
from pathlib import Path

from click.testing import CliRunner

from raftkv_cli.main import main
from tests.backup.continuous.nodes import logging_node, wait_for_backup, wait_for_full_backup


def invoke(*arguments, exit_code=0, answer=None):
    result = CliRunner().invoke(main, [*map(str, arguments)], input=answer, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result


def exported(source, *options):
    """Return the values that `backup export` writes, by key."""
    lines = map(json.loads, invoke("backup", "export", source, *options).stdout.splitlines())
    return {str(line["key"]): line["value"] for line in lines if "key" in line}


def listed(source):
    return json.loads(invoke("backup", "list", source, "--json").stdout)


def fork(backups, directory):
    """Let a node with `directory` write on after a drill has restored it. Return the logs of both sides."""
    with logging_node(directory, backups, restore_if_empty=True) as production:
        production.client.set("side", "both")
        wait_for_backup(production)
        wait_for_full_backup(backups)  # it replaces the first segments, which the drill might be reading
        with program(backups) as drill:
            drill.client.set("side", "drill")
        production.client.set("side", "production")
    names = [log["name"] for log in listed(backups)["logs"] if log["state"] == "forked"]
    return {exported(backups, "--log", name)["side"]: name for name in names}


def program(destination, **settings):
    return logging_node(None, destination, restore_if_empty=True, **settings)


def files_in(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def shell_environment():
    return os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
