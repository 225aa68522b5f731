"""A node says when a stored setting overrides its own."""

import json
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from raftkv.kv.cluster_settings import NO_SETTINGS, ClusterSettings
from raftkv.net.addresses import Address
from raftkv.server.config.overrides import Overrides, noted_overrides
from raftkv.server.config.settings import NodeSettings, Tuning
from raftkv.storage.disk import OsDisk
from raftkv_cli.main import main
from tests.server.config.nodes import Nodes, command

STORED = ClusterSettings({"backup_keep": 7})


@pytest.fixture
def disk(tmp_path):
    return OsDisk(tmp_path)


def settings(disk, **tuning):
    addresses = {"client": Address("127.0.0.1", 1), "peer": Address("127.0.0.1", 2)}
    return NodeSettings(name="n1", data_dir=disk.root, tuning=Tuning(**tuning), **addresses)


def run(disk, *states, **tuning):
    """Start with the first of `states`, and follow the others. Return the edits, and the number of warnings."""
    events = Mock()
    overrides = Overrides(settings(disk, **tuning), disk, b"id", events)
    for number, (index, stored) in enumerate(states):
        overrides.follow(stored, index, is_start=number == 0)
    return [one.is_edited for one in overrides.found], events.warning.call_count


def test_only_a_value_that_was_edited_after_config_set_gets_a_warning(disk):
    assert run(disk, (1, NO_SETTINGS), (5, STORED), backup_keep=3) == ([False], 0)
    assert run(disk, (6, STORED), backup_keep=3) == ([False], 0)
    assert run(disk, (7, STORED), (8, STORED), backup_keep=4) == ([True], 1)
    assert run(disk, (9, STORED)) == ([True], 1)
    assert run(disk, (9, STORED), backup_keep=7) == ([], 0)
    assert run(disk, (9, STORED), (10, NO_SETTINGS), backup_keep=4)[0] == []
    assert noted_overrides(settings(disk, backup_keep=4), disk) == []


def test_a_replay_of_the_log_hides_no_edit(disk):
    run(disk, (1, NO_SETTINGS), (5, STORED), backup_keep=3)
    assert run(disk, (0, NO_SETTINGS), (5, STORED), backup_keep=4) == ([True], 1)


@pytest.mark.parametrize(("tuning", "expected"), [({}, ([], 0)), ({"backup_keep": 4}, ([True], 1))])
def test_a_value_that_an_earlier_release_has_stored_is_compared_with_all_but_the_default(disk, tuning, expected):
    assert run(disk, (9, STORED), **tuning) == expected


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
def test_config_check_and_doctor_name_the_edit(tmp_path):
    def findings():
        result = CliRunner().invoke(main, ["doctor", "--server", nodes.clients["n1"], "--json"])
        return [one["severity"] for one in json.loads(result.stdout)["findings"] if "quota_bytes" in one["problem"]]

    with Nodes(tmp_path, quota_bytes=32 << 20) as nodes:
        nodes.config("set", "quota_bytes", "64MiB")
        place = "--name", "n1", "--data-dir", tmp_path / "n1", "--peer", nodes.peers["n1"]
        check = "config", "check", *place, "--client", nodes.clients["n1"], *nodes.access, "--quota-bytes"
        assert "note: the cluster stores" in command(*check, "32MiB")
        assert "warning: the cluster stores" in command(*check, "1GiB")
        assert findings() == []
        nodes.restart("n1", quota_bytes=1 << 30)
        assert findings() == ["warning"]
