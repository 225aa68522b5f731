"""With `voters`, a node that is given no name takes its directory's, or else its host's."""

import json
import socket

import pytest
from click.testing import CliRunner

from raftkv import InvalidSettings, Node
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import Identity, create_identity
from raftkv.storage.wal.wal import Wal, WalSettings
from raftkv_cli.main import main

JOIN = "127.0.0.1:7102"


@pytest.fixture(autouse=True)
def host_name(monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "b1.internal")


def embedded_name(directory):
    return Node(directory, join=JOIN, voters=3).name


def configured_name(directory):
    file = directory.parent / "raftkv.toml"
    file.write_text(f'data_dir = "{directory.name}"\njoin = "{JOIN}"\nvoters = 3\n')
    return Node(config=file).name


def config(command, directory, *options):
    words = "--data-dir", str(directory), "--client", "127.0.0.1:7001", "--peer", "127.0.0.1:7101", "--join", JOIN
    return CliRunner().invoke(main, ["config", command, *words, *options])


def server_name(directory):
    rows = json.loads(config("show", directory, "--voters", "3", "--json").stdout)
    return next(row["value"] for row in rows if row["setting"] == "name")


@pytest.mark.parametrize("name_in", [embedded_name, configured_name, server_name])
@pytest.mark.parametrize("stored", [None, "a1", "n1"])
def test_the_directory_comes_before_the_host(tmp_path, name_in, stored):
    directory = tmp_path / "data"
    if stored:
        Wal.open(OsDisk(directory), WalSettings(segment_bytes=1 << 20)).close()
        create_identity(OsDisk(directory), Identity(bytes(16), "raftkv", stored, 1, 0, ()))
    assert name_in(directory) == (stored or "b1.internal")
    assert directory.exists() == bool(stored)


@pytest.mark.parametrize(("listed", "name"), [("n1,b1.internal", "n1"), ("b2,b1.internal", "b1.internal")])
def test_a_list_of_members_with_n1_keeps_that_default(tmp_path, listed, name):
    cluster = ",".join(f"{one}=127.0.0.1:{port}" for port, one in enumerate(listed.split(","), 7101))
    assert Node(tmp_path, cluster=cluster, initial_cluster_state="existing", voters=3).name == name


def test_without_voters_the_host_name_is_not_used(tmp_path):
    assert Node(tmp_path, join=JOIN).name == "n1"
    assert "--name is missing" in config("check", tmp_path).output
    assert "--name" not in config("check", tmp_path, "--voters", "3").output


def test_an_unusable_host_name_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "(none)")
    with pytest.raises(InvalidSettings, match="needs the setting name"):
        embedded_name(tmp_path)
