"""A node without the passphrase uploads no data among encrypted backups."""

import shutil

import pytest
from structlog.testing import capture_logs

from raftkv.server.backup import uploader
from tests.backup.continuous.nodes import logging_node, report, wait_for_backup
from tests.backup.samples import PASSPHRASE
from tests.waiting import wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


def run_with_backup(tmp_path, location, key):
    with logging_node(tmp_path / "data", location, backup_key=key) as node:
        node.client.incr("runs")
        wait_for_backup(node)
        wait_until("a full backup", lambda: node.status().report.last_backup_ms)


@pytest.mark.parametrize("has_full_backup", [True, False])
def test_neither_a_segment_nor_a_full_backup_is_uploaded(tmp_path, monkeypatch, has_full_backup):
    backups = tmp_path / "backups"
    run_with_backup(tmp_path, backups, PASSPHRASE)
    for data in () if has_full_backup else [*backups.glob("*/data.bin")]:
        shutil.rmtree(data.parent)
    before = {*backups.rglob("*")}
    monkeypatch.setattr(uploader, "FINISH_S", 0.1)
    with capture_logs() as events, logging_node(tmp_path / "data", backups, backup_every_ms=1000) as node:
        node.client.set("card", "4111")
        wait_until("the refusal", lambda: "passphrase" in report(node).problem)
        wait_until("a failed backup", lambda: "backup_failed" in [event["event"] for event in events])
    assert {*backups.rglob("*")} == before


def test_encryption_is_turned_on_in_place_and_off_in_a_new_location(tmp_path):
    for location, key in ("old", None), ("old", PASSPHRASE), ("new", None):
        run_with_backup(tmp_path, tmp_path / location, key)
    assert [*tmp_path.glob("new/*/manifest.json")]
