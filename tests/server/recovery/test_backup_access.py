"""Which login a node uses for the location that an operator names in a restore."""

from types import SimpleNamespace

import pytest

from raftkv.server.recovery.backups import permitted_location


@pytest.mark.parametrize(
    ("asked", "opened"),
    [
        ("sftp://nas.test/new", "sftp://backup:secret@nas.test/new"),
        ("sftp://backup@nas.test/new", "sftp://backup:secret@nas.test/new"),
        ("sftp://backup:other@nas.test/new", "sftp://backup:other@nas.test/new"),
        ("sftp://root@nas.test/new", "sftp://root@nas.test/new"),
        ("sftp://backup@nas.test:2222/new", "sftp://backup@nas.test:2222/new"),
        ("sftp://backup@other.test/new", "sftp://backup@other.test/new"),
    ],
)
def test_a_node_adds_its_password_only_for_its_own_user_and_server(asked, opened):
    pytest.importorskip("paramiko")
    assert permitted_location(SimpleNamespace(backup_to="sftp://backup:secret@nas.test/old"), asked) == opened
