"""A one-node cluster whose state is corrupt."""

import shutil
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.storage.damaged import STATE_PATH, list_set_aside, mark_damaged
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.replay import LOG_DIRECTORY
from raftkv_cli.recovery.command import recover
from tests.objects.conftest import node_at

pytestmark = pytest.mark.usefixtures("own_logging")
DEADLINE_SECONDS = 10
LAST = b"the last value"


def _alone(directory: Path) -> None:
    """Leave a node there whose log has forgotten its first entries."""
    with node_at(directory) as node:
        for number in range(20):
            node.client.set("key", number)
        run = node._live_run()
        run._loop.call_soon_threadsafe(run._server._node.replica.compact)
        end_s = time.monotonic() + DEADLINE_SECONDS
        while run._server._io._wal.begin.index == 0:
            assert time.monotonic() < end_s, "the log was not compacted"
            node.client.ping()
        node.client.set("key", LAST)


def _corrupt(directory: Path) -> None:
    """Change a byte of the last entry."""
    (log,) = (directory / LOG_DIRECTORY).glob("*.log")
    data = bytearray(log.read_bytes())
    data[data.rindex(LAST)] ^= 1
    log.write_bytes(data)


@pytest.mark.long
@pytest.mark.parametrize("corrupt", [False, True])
def test_the_only_copy_of_a_state_stays_where_it_is(tmp_path: Path, corrupt: bool) -> None:
    """No peer could restore the state, so the node does not start an empty one, whether or not its log is intact."""
    _alone(tmp_path)
    disk = OsDisk(tmp_path)
    mark_damaged(disk, "block 7 is corrupt")
    if corrupt:
        _corrupt(tmp_path)
    with pytest.raises(raftkv.RaftkvError) as refused:
        node_at(tmp_path, timeout=2).start()
    assert list_set_aside(disk) == [], "it was set aside"
    assert "no other voter has it" in str(refused.value)


def test_inspecting_a_survivor_leaves_its_state_in_place(tmp_path: Path) -> None:
    """`raftkv recover` is for when the others are lost for ever: it may look at the last copy that there is."""
    _alone(tmp_path)
    disk = OsDisk(tmp_path)
    mark_damaged(disk, "block 7 is corrupt")
    looked = CliRunner().invoke(recover, ["--data-dir", str(tmp_path), "--show"])
    assert "no other voter has it" in str(looked.exception)
    assert list_set_aside(disk) == []


@pytest.mark.long
def test_the_only_copy_of_a_state_is_missed(tmp_path: Path) -> None:
    """A node alone whose state is gone says so. It would wait for ever for another node to bring it."""
    _alone(tmp_path)
    shutil.rmtree(tmp_path / STATE_PATH)
    with pytest.raises(raftkv.RaftkvError, match="lost, and no other voter has it"):
        node_at(tmp_path, timeout=2).start()
