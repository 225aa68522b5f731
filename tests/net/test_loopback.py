"""The loopback ports of local clusters."""

import os
import socket
import subprocess
import sys

import pytest

from raftkv.errors import CannotListen
from raftkv.net import loopback
from raftkv.net.loopback import BLOCKS, HOST, KEPT_BLOCKS, Ports


def test_successive_choices_share_no_port():
    """A port that was chosen for a node that has not started yet still looks free."""
    chosen = [Ports.free(3) for _ in range(20)]
    assert len({port for ports in chosen for port in (*ports.client, *ports.peer, *ports.admin)}) == 180


OTHER_PROCESS = """
import sys
from raftkv.net import loopback
loopback.BLOCKS = range(int(sys.argv[1]), int(sys.argv[1]) + 1, loopback.BLOCKS.step)
loopback.Ports.free(1)
"""


def block_of(port):
    return port - port % BLOCKS.step


@pytest.mark.long
def test_another_process_is_not_given_the_ports_of_a_node_that_is_down():
    block = block_of(Ports.free(1).admin[0])
    other = subprocess.run(
        [sys.executable, "-c", OTHER_PROCESS, str(block)], capture_output=True, text=True, timeout=60
    )
    assert CannotListen.__name__ in other.stderr


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_forked_child_takes_its_ports_from_another_block():
    block = block_of(Ports.free(1).admin[0])
    if not (child := os.fork()):
        try:
            os._exit(block_of(Ports.free(1).client[0]) == block)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


def test_a_port_that_another_program_listens_on_is_skipped():
    while (last := Ports.free(1).admin[0]) % BLOCKS.step == BLOCKS.step - 1:
        pass
    with socket.create_server((HOST, last + 1)):
        assert Ports.free(1).client != [last + 1]


def test_a_long_process_keeps_only_its_newest_blocks():
    Ports.free(KEPT_BLOCKS * BLOCKS.step)
    assert len(loopback._reservations) == KEPT_BLOCKS
