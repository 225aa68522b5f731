"""What an empty node says and does while it waits for a restore."""

import os
from pathlib import Path

from raftkv.embedded.start_deadline import restore_progress_in
from raftkv.server.config.settings import Address, Contacts, NodeSettings
from raftkv.server.recovery.record import mark_progress
from raftkv.server.startup.decision import Facts, advice_without_data
from raftkv.storage.disk import OsDisk
from raftkv.storage.restore_marks import RECOVERY_PATH


def advice(**given):
    client, peer, join = Address("127.0.0.1", 7001), Address("127.0.0.1", 7101), Contacts([Address("service", 7101)])
    settings = NodeSettings(name="n1", data_dir=Path("data"), client=client, peer=peer, join=join, voters=3, **given)
    return advice_without_data(Facts(settings=settings))


def test_a_node_with_a_backup_names_the_restore_before_the_bootstrap():
    text = advice(backup_to="backups")
    assert text.index("raftkv backup restore") < text.index("raftkv bootstrap")
    assert "restore" not in advice()


def test_the_progress_of_a_recovery_renews_the_default_timeout(tmp_path):
    mark_progress(OsDisk(tmp_path))
    assert restore_progress_in(tmp_path) == []
    (tmp_path / RECOVERY_PATH).touch()
    os.utime(tmp_path / RECOVERY_PATH, (1, 1))
    before = restore_progress_in(tmp_path)
    mark_progress(OsDisk(tmp_path))
    assert restore_progress_in(tmp_path) != before
