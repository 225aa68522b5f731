"""Printed command lines reach the same cluster from another shell, and hold no password."""

import os
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from raftkv.admin.reporter import Hint
from raftkv.support.text.advice import Advice
from raftkv_cli import output
from raftkv_cli.config.server_option import server_option
from raftkv_cli.hints import options_for, shell_word
from raftkv_cli.main import main


def printed(text, *arguments, **variables):
    """Return a text or a hint as a command with these arguments and environment variables prints it."""

    @click.command()
    @click.option("--group")
    @server_option
    def command(admin, group):
        output.print_paragraph(f"`{admin.reporter.hint(text)}`" if isinstance(text, Hint) else text)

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
        (Hint.STATUS, "`raftkv status --server a:1`"),
        (Hint.MEMBER_LIST, "`raftkv member list --group g1 --server a:1`"),
        (
            "n2 has lost its data; run raftkv member replace n2.",
            "n2 has lost its data; run `raftkv member replace n2 --group g1 --server a:1`.",
        ),
        ("any words; run raftkv shard resume", "any words; run `raftkv shard resume --server a:1`"),
        ("run raftkv shard enable first", "run `raftkv shard enable --server a:1` first"),
        ("run raftkv member demote a.b first", "run `raftkv member demote a.b --group g1 --server a:1` first"),
        ("run raftkv history to list", "run `raftkv history --group g1 --server a:1` to list"),
        ("the key `raftkv del a` exists", "the key `raftkv del a` exists"),
    ],
)
def test_only_hints_and_the_advice_of_nodes_get_options(text, expected):
    """The other shell does not have the variable."""
    assert printed(text, "--group", "g1", RAFTKV_SERVER="a:1") == expected


def test_every_advice_of_a_node_has_its_hint():
    assert [Hint[advice.name].value[0] for advice in Advice] == [advice.value for advice in Advice]


@pytest.mark.long
def test_a_login_is_named_by_its_user_and_file(tmp_path, monkeypatch):
    """A narrow terminal does not break the line."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(output, "terminal_width", lambda: 20)
    Path("password").write_text("secret")
    Path("client.toml").write_text('server = "a:1"\nuser = "app"\npassword_file = "password"')
    line = "`raftkv status --server a:1 --user app"
    assert printed(Hint.STATUS, "--config", "client.toml") == f"{line} --password-file {tmp_path}/password`"
    assert printed(Hint.STATUS, "--config", "client.toml", RAFTKV_PASSWORD="other") == f"{line}`"
    assert printed(Hint.STATUS, "--server", "raftkv://app:secret@a:1") == f"{line}`"


def login(*arguments, **variables):
    """Return the user and password of a command with these arguments and environment variables."""

    @click.command()
    @server_option
    def command(admin):
        settings = admin.settings
        click.echo(f"{settings.username}:{settings.password}")

    return CliRunner().invoke(command, arguments, env=variables, catch_exceptions=False).stdout.strip()


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "variables", "user"),
    [
        ("", {"RAFTKV_SERVER": "raftkv://app:secret@a:1,b:2"}, "app"),
        ("", {"RAFTKV_SERVER": "rediss://:secret@a:1/3"}, "default"),
        ("--config url.toml", {}, "app"),
        ("--server a:1 --user default", {"RAFTKV_USER": "app", "RAFTKV_PASSWORD": "secret"}, "default"),
        ("--config admin.toml", {"RAFTKV_CONFIG": "app.toml", "RAFTKV_PASSWORD": "secret"}, "default"),
    ],
)
def test_a_hint_logs_in_as_the_original_did(tmp_path, monkeypatch, arguments, variables, user):
    monkeypatch.chdir(tmp_path)
    Path("url.toml").write_text('server = "raftkv://app:secret@a:1"')
    Path("admin.toml").write_text('server = "a:1"')
    Path("app.toml").write_text('user = "app"')
    line = printed(Hint.STATUS, *arguments.split(), **variables).strip("`")
    assert "secret" not in line
    assert login(*shlex.split(line)[2:], **variables) == f"{user}:secret"


@pytest.mark.long
@pytest.mark.parametrize(("server", "user"), [("raftkvs://a:1,b:1", "app"), ("raftkvs://a:1", "other"), ("a:1", "app")])
def test_the_password_of_a_url_needs_its_nodes_its_user_and_tls(server, user):
    assert login("--server", server, "--user", user, RAFTKV_SERVER="raftkvs://app:secret@a:1") == f"{user}:"


@pytest.mark.parametrize("word", [b"it's $HOME *", bytes(range(1, 256))], ids=["text", "binary"])
def test_a_shell_reads_a_quoted_word_back(word):
    """It has no control characters."""
    quoted = shell_word(os.fsdecode(word))
    assert quoted.isprintable()
    assert subprocess.check_output(["bash", "-c", f"printf %s {quoted}"]) == word


def test_a_hint_from_other_nodes_and_another_thread_repeats_the_original_login():
    @click.command()
    @server_option
    def command(admin):
        with ThreadPoolExecutor() as pool:
            click.echo(pool.submit(admin.at("b:2").reporter.hint, Hint.STATUS).result())

    result = CliRunner().invoke(command, ["--server", "raftkv://app:secret@a:1"], catch_exceptions=False)
    assert result.stdout == "raftkv status --server a:1 --user app\n"
