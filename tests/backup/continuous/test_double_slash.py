"""A real node whose `backup_to` has "//" in its path, which some stores collapse in keys but not in a listing's prefix."""

import pytest

from raftkv.errors import BackupError
from tests.backup.continuous.nodes import logging_node, report, verified
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

URL = "s3://backups/x//app"


def test_a_store_that_keeps_the_slashes_restores_the_writes(tmp_path, s3):
    for count in 1, 2:
        with logging_node(tmp_path / str(count), URL, restore_if_empty=True) as node:
            assert node.client.incr("runs") == count
            node.client.wait_for_backup(timeout=DEADLINE_SECONDS)


def test_uploads_go_on_but_count_only_once_a_listing_shows_the_log(tmp_path, s3):
    """Not even a verified full backup counts, because a restore would not find it either."""
    execute = s3.execute
    s3.execute = lambda method, key, *rest: execute(method, key.replace("//", "/"), *rest)
    with logging_node(tmp_path, URL) as node:
        wait_until("the first backup", lambda: node.status().report.last_backup_ms)
        wait_until("the problem", lambda: "'//'" in report(node).problem)
        node.client.incr("runs")
        index = max(member.applied for member in node.status().nodes)
        with pytest.raises(BackupError, match="'//'"):
            node.client.wait_for_backup(timeout=1)
        wait_until("the upload", lambda: verified("s3://backups/x/app") >= index)
        assert report(node).index == 0

        s3.execute = lambda method, key, query, body: execute(
            method, key.replace("//", "/"), query | {"prefix": query.get("prefix", "").replace("//", "/")}, body
        )
        node.client.wait_for_backup(timeout=DEADLINE_SECONDS)
        assert not report(node).problem
