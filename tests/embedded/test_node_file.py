"""`Node` completes its arguments from a settings file and from the member list."""

import inspect
from itertools import chain

import pytest

import raftkv
from raftkv.embedded.node_file import NOT_FOR_EMBEDDED_NODES
from raftkv.embedded.secret_variables import VARIABLES
from raftkv.server.config.settings import NodeSettings, user_fields
from raftkv.testing import Cluster
from raftkv_cli.commands.node import node as node_command
from raftkv_cli.config.options import settings_of
from raftkv_cli.main import main

FILE = """
name = "n2"
data_dir = "data"
secret_file = "secret"
password_file = "secret"
insecure = true
election_timeout_ms = "2s"
compact_bytes = "1MiB"
log_level = "debug"
[cluster]
n1 = "127.0.0.1:7101"
n2 = "127.0.0.1:7102"
db.example = "127.0.0.1:7103"
"""


@pytest.fixture
def config(tmp_path):
    (tmp_path / "secret").write_text("sixteen letters or more\n")
    (tmp_path / "raftkv.toml").write_text(FILE, encoding="utf-8-sig", newline="\r\n")
    return tmp_path / "raftkv.toml"


def test_a_file_supplies_the_arguments_that_are_not_given(config):
    """Paths are relative to the file. An argument wins even if it equals its default."""
    read = raftkv.Node(config=config)._settings
    assert (read.name, read.data_dir, read.peer.port, read.insecure) == ("n2", config.parent / "data", 7102, True)
    assert (read.tuning.election_timeout_ms, read.tuning.compact_bytes) == (2000, 1 << 20)
    assert read.secret == read.password == b"sixteen letters or more"
    assert list(read.cluster) == ["n1", "n2", "db.example"]
    given = raftkv.Node(None, config=config, name="n1", insecure=False)._settings
    assert (given.name, given.data_dir, given.peer.port, given.insecure) == ("n1", None, 7101, False)


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("", "data_dir"),
        ("nmae = 1" + FILE, "did you mean name"),
        ('standby = "no"' + FILE, "standby"),
        ('history_ms = "soon"' + FILE, "history_ms"),
        ("min_voters = 0" + FILE, "min_voters"),
        ('user = "app"' + FILE, "password_file"),
        (FILE + 'admin = "127.0.0.1:7201"', "admin"),
        (FILE + 'server = "127.0.0.1:7001"', "server"),
        (FILE + "min_voters = 2", "min_voters.*above the first table"),
        ("nmae = 1\nstandby = 1" + FILE, "nmae.*\nstandby"),
    ],
)
def test_a_wrong_setting_is_named(config, text, named):
    """A client's password must not become the cluster's, nor a misplaced setting a member."""
    config.write_text(text)
    with pytest.raises(raftkv.InvalidSettings, match=named):
        raftkv.Node(config=config)


def test_a_path_that_the_locale_cannot_encode_is_named(config, monkeypatch):
    config.write_text(FILE.replace('"data"', '"d\u00e4ta"'), encoding="utf-8")
    monkeypatch.setattr("sys.getfilesystemencoding", lambda: "ascii")
    with pytest.raises(raftkv.InvalidSettings, match=r"data_dir.*PYTHONUTF8"):
        raftkv.Node(config=config)


def test_every_key_of_a_settings_file_is_known():
    """A new setting needs an argument of `Node`, unless it does not apply."""
    others = {key.partition(".")[0] for key in settings_of(main).keys() - settings_of(node_command).keys()}
    without_argument = {one.name for one in user_fields(NodeSettings)} - set(inspect.signature(raftkv.Node).parameters)
    assert others | without_argument == NOT_FOR_EMBEDDED_NODES


def test_arguments_are_written_as_in_the_file(config):
    secret = config.with_name("secret")
    numbers = {"backup_log_ms": "1s", "quota_bytes": "16GiB", "snapshot_bytes_per_second": "8MiB/s", "backup_keep": "3"}
    files = dict.fromkeys(["secret_file", "second_secret_file", "password_file", "backup_key_file"], secret)
    read = raftkv.Node(None, backup_to="backups", **numbers, **files)._settings
    assert [getattr(read.tuning, name) for name in numbers] == [1000, 16 << 30, 8 << 20, 3]
    assert {read.secret, read.second_secret, read.password, read.backup_key} == {b"sixteen letters or more"}
    overriding = raftkv.Node(config=config, password_file=None, quota_bytes=None)._settings
    assert (overriding.password, overriding.tuning.quota_bytes) == (None, None)


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ({"history_ms": "soon"}, "history_ms"),
        ({"history_ms": None}, "history_ms"),
        ({"history_ms": 1.5}, "history_ms"),
        ({"quota_bytes": "1KB"}, "quota_bytes"),
        ({"backup_keep": "3h"}, "backup_keep"),
        ({"quota": "1GB"}, "did you mean quota_bytes"),
        ({"log_level": "debug"}, "logger"),
        ({"secret_file": "missing"}, "secret_file"),
        ({"secret_file": 7}, "secret_file"),
        ({"password_file": "file", "password": "text"}, "only one"),
    ],
)
def test_a_wrong_argument_is_named(arguments, named):
    with pytest.raises(raftkv.InvalidSettings, match=named):
        raftkv.Node(None, **arguments)


def test_the_peer_address_comes_from_the_member_list():
    """Unless the list has the advertised one."""
    options = {"name": "b", "cluster": "a=127.0.0.1:7105,b=127.0.0.1:7106"}
    assert raftkv.Node(None, **options)._settings.peer.port == 7106
    assert raftkv.Node(None, advertise_peer="127.0.0.1:7106", **options)._settings.peer.port == 7101


def test_without_a_file_the_directory_is_a_required_argument():
    """Leaving it out raises what Python raises for any other."""
    with pytest.raises(TypeError, match="data_dir"):
        raftkv.Node()


@pytest.mark.parametrize(
    ("variable", "argument", "settings"),
    [
        ("RAFTKV_PASSWORD", "password", {"client": "127.0.0.1:7001"}),
        ("RAFTKV_PASSWORD_FILE", "password", {"client": None, "sentinel": "127.0.0.1:7301"}),
        ("RAFTKV_SECRET", "secret", {"join": "127.0.0.1:7102"}),
        ("RAFTKV_SECRET_FILE", "secret", {"peer": "127.0.0.1:7101"}),
        ("RAFTKV_BACKUP_KEY", "backup_key", {"backup_to": "backups"}),
        ("RAFTKV_BACKUP_KEY", "backup_key", {"client": None, "backup_to": "backups"}),
        ("RAFTKV_BACKUP_KEY", "backup_key", {"client": None, "cluster_name": "with-a-peer-port"}),
        ("RAFTKV_BACKUP_KEY_FILE", "backup_key", {}),
        ("RAFTKV_TLS_KEY", "tls_key", {"client": "127.0.0.1:7001"}),
    ],
)
def test_a_secret_in_a_variable_is_refused_if_the_node_would_lack_it(monkeypatch, variable, argument, settings):
    monkeypatch.setenv(variable, "value")
    with pytest.raises(raftkv.InvalidSettings, match=f"{variable}, .*{argument}=None"):
        raftkv.Node(None, **settings)
    raftkv.Node(None, **settings, **{argument: None})
    raftkv.Node(None, backup_key=None)
    monkeypatch.setenv(variable, "")
    raftkv.Node(None, **settings)


def test_a_node_that_can_never_have_a_backup_needs_no_passphrase(monkeypatch, tmp_path):
    monkeypatch.setenv("RAFTKV_BACKUP_KEY_FILE", "value")
    assert raftkv.Node(None, client=None)._settings.backup_key is None
    with pytest.raises(raftkv.InvalidSettings, match="RAFTKV_BACKUP_KEY_FILE"):
        raftkv.Node(tmp_path, client=None)


def test_a_secret_from_the_file_is_not_missing(monkeypatch, config):
    monkeypatch.setenv("RAFTKV_PASSWORD", "that of another user")
    assert raftkv.Node(config=config)._settings.password == b"sixteen letters or more"


def test_a_test_cluster_ignores_the_secrets_in_variables(monkeypatch, own_logging):
    for variable in chain.from_iterable(VARIABLES.values()):
        monkeypatch.setenv(variable, "value")
    with Cluster(1) as cluster:
        assert cluster.client.get("key") is None
