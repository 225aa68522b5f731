"""`wait_for_backup` beside release 0.8.0, which uploads but confirms nothing."""

import pytest
import redis

from raftkv.client import Client
from raftkv.errors import BackupError
from tests.compat.nodes import NodeProcess

pytestmark = pytest.mark.long


def test_a_wait_needs_a_new_leader(releases, tmp_path):
    with NodeProcess(tmp_path, "n1") as new, NodeProcess(tmp_path, "n2") as old:
        members = f"n1={new.peer},n2={old.peer}"
        options = "--cluster", members, "--backup-to", tmp_path / "backups", "--backup-log-ms", 50
        new.start(*options)
        old.start(*options, release=releases("0.8.0"))
        new.wait_until_serving()
        old.lead()
        with pytest.raises(redis.ResponseError, match=r"NOTBACKEDUP.*0\.9\.0"):
            new.call("RAFTKV.WAITBACKUP 0")
        with Client(f"raftkv://{old.client}") as client, pytest.raises(BackupError, match=r"0\.9\.0"):
            client.wait_for_backup()
        new.lead()
        assert new.call("RAFTKV.WAITBACKUP 0") == b"OK"
