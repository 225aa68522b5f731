"""Moves of the backup that cannot end at once. The server's simulation interrupts them at each step."""

from contextlib import contextmanager
from unittest import mock

import pytest

from raftkv.backup.stores.location import LocalDirectory
from raftkv.backup.stores.moved import MOVED_FILE, record_move
from tests.server.config.nodes import Nodes, command, holds

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]


def cluster(home, **settings):
    return Nodes(home, backup_to=home / "old", backup_log_ms=20, **settings)


@contextmanager
def blocked_move(nodes):
    """Yield the new location of a move whose old one refuses its mark during the block."""
    create, old = LocalDirectory.create, nodes.home / "old"

    def refuse(directory, name):
        if (str(directory), name) == (str(old), MOVED_FILE):
            raise PermissionError("read-only file system")
        return create(directory, name)

    nodes.save("first")
    with mock.patch.object(LocalDirectory, "create", refuse):
        assert "--abandon-old" in nodes.config("set", "backup_to", old / "new", "--timeout", 1, exit_code=3)
        nodes.any.client.set("second", "1")
        yield old / "new"


def test_no_write_counts_until_the_old_location_is_marked_or_abandoned(tmp_path):
    with cluster(tmp_path) as nodes, blocked_move(nodes) as new:
        wait = "backup", "wait", "--server", nodes.clients["n1"], "--timeout", 1
        assert "--abandon-old" in command(*wait, exit_code=1)
        assert (nodes.is_healthy(), nodes.any.status().report.backup_log.index) == (False, 0)
        assert "not marked" in nodes.config("set", "backup_to", new, "--abandon-old")
        nodes.save("third")
        assert nodes.is_healthy()
        assert holds(new, "second")


def test_only_the_leader_ends_a_move_and_needs_no_command_for_it(tmp_path):
    with cluster(tmp_path) as nodes:
        with blocked_move(nodes) as new:
            nodes.stop("n1")
        nodes.start("n1")
        nodes.save("third")
    assert str(new) in command("backup", "verify", new.parent, exit_code=1)


def test_a_survivor_that_has_missed_a_move_is_not_recovered_offline(tmp_path):
    with cluster(tmp_path) as nodes:
        nodes.save("first")
    record_move(LocalDirectory(tmp_path / "old"), "raftkv", "s3://new")
    assert "s3://new" in command("recover", "--data-dir", tmp_path / "n1", "--cluster-name", "raftkv", exit_code=1)
