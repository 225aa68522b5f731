"""Printed command lines reach the same cluster from another shell, and hold no password."""

import os
import subprocess
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from raftkv_cli import output
from raftkv_cli.config.server_option import server_option
from raftkv_cli.hints import options_for, shell_word
from raftkv_cli.main import main


def printed(text, *arguments, **variables):
    """Return `text` as a command with these arguments and environment variables prints it."""

    @click.command()
    @click.option("--group")
    @server_option
    def command(server, group):
        output.print_paragraph(text)

    result = CliRunner().invoke(command, arguments, env=variables, parent=click.Context(main), catch_exceptions=False)
    return result.stdout.strip()


@pytest.mark.parametrize(
    ("server", "options"),
    [
        ("a:1,b:2", "a:1,b:2"),
        ("raftkv://:secret@[::1]:1", "'[::1]:1'"),
        ("raftkv://:secret@a:1/3?timeout=9", "'raftkv://a:1/3?timeout=9'"),
        ("raftkvs://a:1", "raftkvs://a:1"),
        ("rediss://a:1?ssl_ca_certs=/my%20ca", "a:1 --tls-ca '/my ca'"),
    ],
)
def test_the_options_keep_all_of_a_url_but_its_credentials(server, options):
    """TLS stays in use."""
    assert options_for(server) == f"--server {options}"


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("`raftkv status` shows", "`raftkv status --server a:1` shows"),
        ("run raftkv member replace n2.", "run `raftkv member replace n2 --group g1 --server a:1`."),
        ("`raftkv member list --group g2`", "`raftkv member list --group g2 --server a:1`"),
        ("`raftkv export --server B | raftkv import -`", "`raftkv export --server B | raftkv import - --server a:1`"),
        ("`raftkv shell < FILE`", "`raftkv shell --server a:1 < FILE`"),
        ("`raftkv tls init` or `raftkv shard add --help`", "`raftkv tls init` or `raftkv shard add --help`"),
    ],
)
def test_a_command_gets_the_options_that_it_takes_and_lacks(text, expected):
    """The other shell does not have the variable."""
    assert printed(text, "--group", "g1", RAFTKV_SERVER="a:1") == expected


@pytest.mark.long
def test_a_login_is_named_by_its_user_and_file(tmp_path, monkeypatch):
    """A narrow terminal does not break the line."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(output, "terminal_width", lambda: 20)
    Path("password").write_text("secret")
    Path("client.toml").write_text('server = "a:1"\nuser = "app"\npassword_file = "password"')
    line = "`raftkv status --server a:1 --user app"
    assert printed("`raftkv status`", "--config", "client.toml") == f"{line} --password-file {tmp_path}/password`"
    assert printed("`raftkv status`", "--config", "client.toml", RAFTKV_PASSWORD="other") == f"{line}`"
    assert printed("`raftkv status`", "--server", "raftkv://app:secret@a:1") == f"{line}`"


@pytest.mark.parametrize("word", [b"it's $HOME *", bytes(range(1, 256))], ids=["text", "binary"])
def test_a_shell_reads_a_quoted_word_back(word):
    """It has no control characters."""
    quoted = shell_word(os.fsdecode(word))
    assert quoted.isprintable()
    assert subprocess.check_output(["bash", "-c", f"printf %s {quoted}"]) == word
