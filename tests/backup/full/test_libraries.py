"""Backups carry the libraries of functions."""

import pytest

from tests.backup.restored_nodes import address, restored, run
from tests.objects.conftest import node_at
from tests.server.lua.libraries import library


@pytest.mark.long
def test_a_restored_node_runs_the_functions(tmp_path):
    with node_at(None) as node:
        node.client.execute("FUNCTION", "LOAD", library("return 7"))
        run("create", tmp_path / "backup", "--server", address(node))
    with restored(tmp_path / "backup", tmp_path / "data") as node:
        assert node.client.execute("FCALL", "f", 0) == 7
