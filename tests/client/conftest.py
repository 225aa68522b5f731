"""A real redis-server, the reference for what the clients send and how they parse replies."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkv_cli.devcluster.processes import Ports


class Redis:
    """A redis-server on a free port. Use `stop` and `start` to simulate an outage."""

    def __init__(self, program: str, directory: Path) -> None:
        self._program = program
        self._directory = directory
        self.port = Ports.free(1).client[0]
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        """The server's URL."""
        return f"redis://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        command = [
            self._program,
            "--port",
            str(self.port),
            "--save",
            "",
            "--appendonly",
            "no",
            "--dir",
            str(self._directory),
        ]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE)
        for line in self._process.stdout or ():
            if b"ready to accept connections" in line.lower():
                return
        raise ChildProcessError("redis-server ended before it took connections")

    def stop(self) -> None:
        """Kill the server, which discards its data."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            if self._process.stdout is not None:
                self._process.stdout.close()
            self._process = None

    def client_count(self) -> int:
        """Return the number of connections, excluding the one that asks."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=10) as connection:
            connection.sendall(b"*2\r\n$6\r\nCLIENT\r\n$4\r\nLIST\r\n")
            data = b""
            while not data.endswith(b"\r\n") or b"\r\n" not in data[:-2]:
                data += connection.recv(1 << 16)
        return data.count(b"addr=") - data.count(b"laddr=") - 1


@pytest.fixture
def redis_server(tmp_path: Path) -> Iterator[Redis]:
    """A running server. Skips the test if redis-server is not installed."""
    program = shutil.which("redis-server")
    if program is None:
        pytest.skip("redis-server is not installed")
    server = Redis(program, tmp_path)
    server.start()
    yield server
    server.stop()
