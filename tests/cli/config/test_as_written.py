"""Settings as people write them, and the agreement of `raftkv config check` with a real start."""

import json
import socket

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.server.config.settings import Address
from raftkv_cli.commands.node import settings_from
from raftkv_cli.main import main
from tests.cli.config.settings import parsed
from tests.support.text.saved import SAVED

FILE = """\
name = "n1.example"
data_dir = "~/data"
client = "127.0.0.1:7001"
peer = "127.0.0.1:7101"
request_timeout_ms = "2.5s"
compact_bytes = "64MB"

[cluster]
n1.example = "127.0.0.1:7101"
n2.example = "127.0.0.1:7102"
"""


def check(*words):
    return CliRunner().invoke(main, ["config", "check", *map(str, words)])


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "node.toml").write_text(FILE)
    return tmp_path / "node.toml"


@pytest.mark.parametrize("form", ["plain", "utf-16"])
def test_units_dotted_names_and_home(file, form):
    """Each is read as it was meant."""
    file.write_bytes(SAVED[form](FILE))
    shown = CliRunner().invoke(main, ["config", "show", "--json", "--config", str(file)])
    values = {row["setting"]: row["value"] for row in json.loads(shown.stdout)}
    assert (values["request_timeout_ms"], values["compact_bytes"]) == (2500, 64 << 20)
    assert (values["data_dir"], list(values["cluster"])) == (f"{file.parent}/home/data", ["n1.example", "n2.example"])


@pytest.mark.parametrize(
    ("before", "after", "code"),
    [
        ("", 'server = "127.0.0.1:7001"', 1),
        ("", 'server = "other.example:7101"', 0),
        ('server = "127.0.0.1:7001"\n', 'server = "127.0.0.1:7103"', 0),
    ],
)
def test_a_setting_below_cluster_is_no_member(file, before, after, code):
    """A node may still be called server."""
    file.write_text(before + FILE + after)
    assert check("--config", file).exit_code == code


def test_join_as_an_option_replaces_the_members_of_a_file(file):
    """That is how a node with an unchanged file rejoins after losing its data."""
    settings = settings_from(parsed(("node",), "--join", "127.0.0.1:7102", file=file))
    assert (settings.cluster, settings.join) == (None, (Address("127.0.0.1", 7102),))


def test_the_check_knows_the_machine(file):
    """Overlapping addresses and an impossible directory are errors; a port in use may be the node's own."""
    assert check("--config", file, "--admin", "0.0.0.0:7001", "--insecure").exit_code == 1
    assert check("--config", file, "--data-dir", file / "data").exit_code == 1
    with socket.create_server(("127.0.0.1", 0)) as taken:
        result = check("--config", file, "--admin", f"127.0.0.1:{taken.getsockname()[1]}")
    assert (result.exit_code, "is in use" in result.stdout) == (0, True)


@pytest.mark.long
def test_the_check_knows_the_directory_and_a_member_may_move(tmp_path):
    """The initial members bind a node's address only until the cluster has formed."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        peer = f"127.0.0.1:{free.getsockname()[1]}"
    node = ("--data-dir", tmp_path, "--client", "127.0.0.1:7001", "--peer", "127.0.0.1:7101")
    moved = ("--name", "n1", *node, "--cluster", f"n1={peer}")
    assert check(*moved).exit_code == 1
    with raftkv.Node(tmp_path, name="n1", peer=peer) as running:
        running.client.set("a", "1")
    assert check(*moved).exit_code == 0
    assert "belongs to node n1" in check("--name", "n2", *node).stdout
    assert "cannot join" in check("--name", "n1", *node, "--join", "127.0.0.1:7102").stdout
    assert "never known" in check("--name", "n1", *node, "--cluster", f"n1={peer},n2=127.0.0.1:7102").stdout
