"""A setting that several commands read means the same in all of them, and none ignores it silently."""

import click
import msgspec
import pytest
from click.testing import CliRunner

from raftkv.client.url import parse_url
from raftkv.errors import InvalidSettings
from raftkv.kv.acl.users import Summary, User, UserTable, password_hash
from raftkv.node.router.users.directory import KnownUsers
from raftkv.storage import users_file
from raftkv.storage.disk import OsDisk
from raftkv_cli.commands.node import settings_from
from raftkv_cli.config.server_option import server_option
from raftkv_cli.main import main
from tests.cli.config.settings import parsed
from tests.tls.certificates import write_certificates

NODE = ("--name", "n1", "--data-dir", "data", "--client", "127.0.0.1:1", "--peer", "127.0.0.1:2")


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    """A working directory with password files, and a node that has applied the file `admin` and knows `writer`."""
    monkeypatch.chdir(tmp_path)
    for name in ("admin", "reader", "writer"):
        (tmp_path / name).write_text(f"{name}'s password\n")
    (tmp_path / "node.toml").write_text('password_file = "admin"\n')
    (tmp_path / "reader.toml").write_text('user = "reader"\npassword_file = "reader"\n')
    (tmp_path / "data").mkdir()
    writer = User(b"writer", passwords=(password_hash(b"writer's password"),))
    known = KnownUsers(UserTable(Summary(revision=3, password_files=(password_hash(b"admin's password"),)), (writer,)))
    users_file.store(OsDisk(tmp_path / "data"), users_file.USERS_PATH, msgspec.msgpack.encode(known))
    return tmp_path


def password_of_node(monkeypatch, variables, *options):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    return settings_from(parsed(("node",), *NODE, *options, environment=variables)).password


@pytest.mark.parametrize(
    "variables",
    [
        {"RAFTKV_PASSWORD_FILE": "reader", "RAFTKV_USER": "reader"},
        {"RAFTKV_PASSWORD_FILE": "reader", "RAFTKV_SERVER": "raftkv://reader@h1,h2"},
        {"RAFTKV_PASSWORD_FILE": "reader", "RAFTKV_CONFIG": "node.toml"},
        {"RAFTKV_CONFIG": "reader.toml"},
        {"RAFTKV_PASSWORD_FILE": "writer"},
    ],
)
def test_a_node_refuses_a_clients_password(monkeypatch, variables):
    """The option still sets any password."""
    with pytest.raises(InvalidSettings, match="--password-file"):
        password_of_node(monkeypatch, variables)
    assert password_of_node(monkeypatch, variables, "--password-file", "reader") == b"reader's password"


@pytest.mark.parametrize(
    ("variables", "owner"),
    [
        ({"RAFTKV_PASSWORD_FILE": "reader"}, b"reader"),
        ({"RAFTKV_PASSWORD_FILE": "admin", "RAFTKV_CONFIG": "reader.toml"}, b"admin"),
        ({"RAFTKV_USER": "reader", "RAFTKV_CONFIG": "node.toml"}, b"admin"),
    ],
)
def test_a_node_takes_a_password_that_is_unambiguous_or_already_applied(monkeypatch, variables, owner):
    """A container that has only the variable can still change the password."""
    assert password_of_node(monkeypatch, variables) == owner + b"'s password"


@pytest.mark.parametrize(
    ("variable", "words"),
    [
        ("RAFTKV_PASSWORD", ["config", "check", *NODE, "--data-dir", "new", "--join", "127.0.0.1:3"]),
        ("RAFTKV_CLUSTER_NAME", ["init", "prod", "--node", "n1=10.0.0.1"]),
        ("RAFTKV_DATA_DIR", ["init", "prod", "--node", "n1=10.0.0.1"]),
    ],
)
def test_a_variable_that_has_no_effect_is_reported(variable, words):
    """The command still works."""
    result = CliRunner().invoke(main, words, env={variable: "value"})
    assert (result.exit_code, f"warning: {variable}" in result.output) == (0, True)


def test_cluster_start_keeps_a_backups_password_off_the_command_lines(monkeypatch):
    url, planned = "sftp://backup:hunter2@127.0.0.1:9/backups", []
    monkeypatch.setattr(
        "raftkv_cli.commands.cluster.check_same_cluster", lambda _, specs: planned.extend(specs) or 1 / 0
    )
    CliRunner().invoke(main, ["cluster", "start"], env={"RAFTKV_BACKUP_TO": url})
    assert [spec.variables for spec in planned] == [{"RAFTKV_BACKUP_TO": url}] * 3
    assert "hunter2" not in " ".join(planned[0].command(planned))


FIRST_NODE = (*NODE, "--data-dir", "new", "--cluster", "n1=127.0.0.1:2")


@pytest.mark.parametrize("command", [("node", *FIRST_NODE), ("config", "check", *FIRST_NODE), ("cluster", "start")])
@pytest.mark.parametrize("name", ["PASSWORD", "SECRET", "SECOND_SECRET", "BACKUP_KEY"])
def test_a_secret_that_a_node_would_ignore_is_refused(monkeypatch, command, name):
    monkeypatch.setattr("raftkv.server.process.main.run", pytest.fail)
    monkeypatch.setattr("raftkv_cli.commands.cluster.cluster_lock", pytest.fail)
    result = CliRunner().invoke(main, [*command, "--backup-to", "backups"], env={f"RAFTKV_{name}": "hunter2"})
    assert result.exit_code == (1 if command[0] == "config" else 2)
    assert (f"RAFTKV_{name}_FILE" in result.output, "hunter2" in result.output) == (True, False)


@pytest.mark.parametrize(
    ("variable", "options"),
    [
        ("RAFTKV_PASSWORD", (*FIRST_NODE, "--password-file", "admin")),
        ("RAFTKV_PASSWORD", (*NODE, "--cluster", "n1=127.0.0.1:2")),
        ("RAFTKV_BACKUP_KEY", FIRST_NODE),
    ],
    ids=["a file", "a stored password", "no backups"],
)
def test_a_secret_that_a_node_does_not_need_is_allowed(directory, monkeypatch, variable, options):
    default = User(b"default", passwords=(password_hash(b"set by ACL SETUSER"),))
    known = KnownUsers(UserTable(Summary(revision=3), (default,)))
    users_file.store(OsDisk(directory / "data"), users_file.USERS_PATH, msgspec.msgpack.encode(known))
    monkeypatch.setenv(variable, "hunter2")
    assert settings_from(parsed(("node",), *options)).name == "n1"


@pytest.mark.parametrize("command", ["create", "verify", "restore"])
def test_the_backup_commands_take_the_key_of_a_settings_file(directory, command):
    """Otherwise a backup would silently be unencrypted."""
    (directory / "node.toml").write_text('backup_key_file = "admin"\n')
    assert parsed(("backup", command), file=directory / "node.toml").params["backup_key_file"] == directory / "admin"


@click.command()
@server_option
def show_url(admin):
    click.echo(admin.servers)


def test_a_url_in_an_option_beats_the_tls_variables(directory):
    """As an option does for every other setting."""
    own, other = (write_certificates(directory / name) / "ca.crt" for name in ("own", "other"))
    result = CliRunner().invoke(show_url, ["--server", f"raftkvs://h?tls_ca={own}"], env={"RAFTKV_TLS_CA": str(other)})
    assert parse_url(result.stdout.strip()).tls.ca == own


def test_two_passwords_from_one_source_are_reported():
    """The file wins."""
    result = CliRunner().invoke(show_url, env={"RAFTKV_PASSWORD": "other", "RAFTKV_PASSWORD_FILE": "admin"})
    assert parse_url(result.stdout.strip()).password == "admin's password"
    assert "password_file is used" in result.stderr
