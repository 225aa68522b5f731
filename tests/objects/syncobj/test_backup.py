"""A PySyncObj program is warned that backup settings have no effect, and can be backed up as its guide says."""

import shutil

import pytest
from click.testing import CliRunner

from raftkv.errors import InvalidSettings
from raftkv.objects.syncobj import SyncObjConf
from raftkv_cli.main import main
from tests.objects.syncobj.conftest import SECONDS, addresses

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.mark.parametrize("setting", ["backup_to", "backupTo", "backup_log_ms", "backup_key_file", "restore_if_empty"])
def test_a_backup_setting_is_reported_without_its_value(caplog, setting):
    SyncObjConf(**{setting: "sftp://user:hunter2@127.0.0.1/backups"})
    [record] = caplog.records
    assert record.levelname == "WARNING"
    assert f"event=syncobj_setting_ignored setting={setting} " in caplog.text
    assert "raftkv backup create" in caplog.text
    assert "hunter2" not in caplog.text


@pytest.mark.parametrize("setting", ["tls_cert", "max_machine_version", "max_output_bytes"])
def test_other_node_settings_are_reported_too(caplog, setting):
    SyncObjConf(**{setting: 1})
    assert f"event=syncobj_setting_ignored setting={setting} " in caplog.text
    assert "raftkv backup create" not in caplog.text


def test_real_options_and_those_of_a_program_are_not_reported(caplog):
    SyncObjConf(password="secret", journalFile="journal", maxMachineVersion=10, restored=True, colour="blue")
    assert caplog.records == []


def run(*arguments):
    result = CliRunner().invoke(main, [str(argument) for argument in arguments])
    assert result.exit_code == 0, result.output


@pytest.mark.long
def test_a_cluster_is_restored_from_a_backup_made_at_its_client_port(make, tmp_path):
    client, *peers = addresses(4)
    backup = tmp_path / "backup"

    def start(number):
        return make(
            own=peers[number],
            others=peers,
            journalFile=str(tmp_path / f"journal{number}"),
            clientAddress=client if number == 0 else None,
            password="secret",
        )

    counters = [start(number) for number in range(3)]
    counters[0].add(40, sync=True, timeout=SECONDS)
    run("backup", "create", backup, "--server", client)
    for number, counter in enumerate(counters):
        counter.destroy_synchronous()
        shutil.rmtree(tmp_path / f"journal{number}.raftkv")

    name = peers[0].replace(":", "-")
    run("backup", "restore", backup, "--data-dir", tmp_path / "journal0.raftkv", "--name", name, "--peer", peers[0])
    assert [start(number).add(sync=True, timeout=SECONDS) for number in range(3)] == [41, 42, 43]


def test_the_client_port_can_require_a_password(make):
    client, peer = addresses(2)
    make(own=peer, others=[], clientAddress=client, clientPassword="for clients").add(sync=True, timeout=SECONDS)
    assert "NOAUTH" in CliRunner().invoke(main, ["get", "key", "--server", client]).output
    run("status", "--server", client, "--password", "for clients")


def test_a_secret_in_a_variable_of_a_node_is_not_ignored(make, monkeypatch):
    [client] = addresses(1)
    monkeypatch.setenv("RAFTKV_PASSWORD_FILE", "password")
    monkeypatch.setenv("RAFTKV_TLS_KEY", "client.key")
    with pytest.raises(InvalidSettings, match="clientPassword=None"):
        make(clientAddress=client)
    make(clientAddress=client, clientPassword=None, autoTick=False)
    monkeypatch.setenv("RAFTKV_SECRET_FILE", "secret")
    with pytest.raises(InvalidSettings, match="RAFTKV_SYNCOBJ_PASSWORD"):
        make()
