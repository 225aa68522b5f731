"""How the process of a node exits."""

import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until
from tests.waiting import run_program

DEADLINE_SECONDS = 30

_HANGS = """
import sys, threading
from pathlib import Path
from raftkv.server import server as node
from raftkv.server.process import main as process
from raftkv.server.config.settings import Address, NodeSettings

class Hanging(node.Server):
    def stop(self):
        hangs = threading.Event()
        self._runtime.background(lambda: (hangs.set(), threading.Event().wait()), print)
        hangs.wait()  # a stopping node drops work that has not begun
        super().stop()

node.CLOSE_STORAGE_SECONDS = 0.1
process.Server = Hanging
client, peer = (Address("{host}", port) for port in ({client}, {peer}))
settings = NodeSettings(
    name="n1", data_dir=Path("data"), client=client, peer=peer, cluster={{"n1": peer}}, stop_at_end_of_input=True
)
sys.exit(process.run(settings))
"""


def test_a_disk_that_hangs_does_not_keep_the_process(tmp_path: Path) -> None:
    """The process exits on request, and logs why its shutdown was incomplete."""
    ports = Ports.free(1)
    program = _HANGS.format(host=HOST, client=ports.client[0], peer=ports.peer[0])
    command = [sys.executable, "-c", program]
    ended = subprocess.run(
        command,
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=DEADLINE_SECONDS,
        check=False,
    )
    assert ended.returncode == 0
    assert "disk_hangs" in ended.stderr


def test_stop_signals_are_ignored_once_the_node_has_stopped() -> None:
    """A wrapper script and its supervisor may both send one."""
    program = """
import signal
from raftkv.server.process.signals import STOP_SIGNALS, on_signals
with on_signals(STOP_SIGNALS, lambda: print("stop")):
    signal.raise_signal(signal.SIGTERM)
signal.raise_signal(signal.SIGTERM)
"""
    assert run_program([sys.executable, "-c", program]).stdout == "stop\n"


@pytest.mark.skipif(sys.platform == "win32", reason="there are no such shells")
def test_a_node_runs_where_its_standard_files_are_closed(tmp_path: Path) -> None:
    """`raftkv node … <&- >&- 2>&- &` is how many start what is to outlive their session."""
    ports = Ports.free(1)
    client, peer = f"{HOST}:{ports.client[0]}", f"{HOST}:{ports.peer[0]}"
    node = ["node", "--name", "n1", "--data-dir", "data", "--client", client, "--peer", peer, "--cluster", f"n1={peer}"]
    command = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", sys.executable, "-m", "raftkv_cli", *node]
    process = subprocess.Popen(command, cwd=tmp_path)

    def answers() -> bool:
        assert process.poll() is None, "the node has ended"
        try:
            with DirectConnection(client) as connection:
                return connection.call("PING") == b"PONG"
        except Unreachable:
            return False

    try:
        wait_until("the node to answer", answers, DEADLINE_SECONDS)
    finally:
        process.terminate()
        assert process.wait(DEADLINE_SECONDS) == 0
