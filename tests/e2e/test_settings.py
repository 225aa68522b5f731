"""Real nodes configured only by a settings file or by environment variables."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import ReplyError
from raftkv_cli.devcluster.processes import STOP_SECONDS, Ports
from raftkv_cli.polling import wait_until
from tests.e2e.cluster import DEADLINE_SECONDS

pytestmark = pytest.mark.skipif(
    sys.platform == "win32", reason="nodes are stopped with SIGTERM, which Windows does not have"
)


@contextmanager
def node(directory: Path, *options: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
    """A running `raftkv node`, started in another directory than its file's; its log is in `directory`."""
    elsewhere = directory / "elsewhere"
    elsewhere.mkdir(exist_ok=True)
    others = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
    command = [sys.executable, "-m", "raftkv_cli", "node", *options]
    with (directory / "node.log").open("ab") as log:
        process = subprocess.Popen(command, cwd=elsewhere, env={**others, **variables}, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def wait_for(directory: Path, address: str) -> None:
    """Wait until the node takes writes."""

    def takes_writes() -> bool:
        try:
            with DirectConnection(address) as connection:
                return connection.call("SET", "probe", "1") == b"OK"
        except Unreachable, ReplyError:
            return False

    wait_until(f"a write; the log is\n{(directory / 'node.log').read_text()}", takes_writes, DEADLINE_SECONDS)


def stop(process: subprocess.Popen[bytes]) -> int:
    """The exit code after SIGTERM."""
    process.send_signal(signal.SIGTERM)
    return process.wait(STOP_SECONDS + 20)


@pytest.mark.long
def test_a_node_starts_from_a_file_alone(tmp_path: Path) -> None:
    """With the file by option and then by variable, the node holds what the file says and keeps its data beside the file."""
    ports = Ports.free(1)
    client, peer = f"127.0.0.1:{ports.client[0]}", f"127.0.0.1:{ports.peer[0]}"
    path = tmp_path / "node.toml"
    path.write_text(f"""
name = "n1"
data_dir = "data"
client = "{client}"
peer = "{peer}"
log_format = "json"
max_connections = 77
request_timeout_ms = 4000
election_timeout_ms = 300
server = "{client}"
[cluster]
n1 = "{peer}"
""")
    with node(tmp_path, "--config", str(path)) as process:
        wait_for(tmp_path, client)
        with DirectConnection(client) as connection:
            assert connection.call("CONFIG", "GET", "maxclients") == [b"maxclients", b"77"]
            connection.call("SET", "k", "v")
        assert stop(process) == 0
    assert (tmp_path / "data" / "wal").is_dir()
    with node(
        tmp_path,
        RAFTKV_CONFIG=str(path),
        RAFTKV_MAX_CONNECTIONS="78",
        RAFTKV_MAX_CONECTIONS="79",
        RAFTKV_PORT="tcp://a",
    ) as process:
        wait_for(tmp_path, client)
        with DirectConnection(client) as connection:
            assert connection.call("CONFIG", "GET", "maxclients") == [b"maxclients", b"78"]
            assert connection.call("GET", "k") == b"v"
        status = subprocess.run(
            [sys.executable, "-m", "raftkv_cli", "status", "--config", str(path), "--json"],
            capture_output=True,
            timeout=DEADLINE_SECONDS,
            check=False,
        )
        assert json.loads(status.stdout)["leader"] == "n1"
        assert stop(process) == 0
    events = [json.loads(line) for line in (tmp_path / "node.log").read_text().splitlines()]
    warned = [(event["variable"], event["meant"]) for event in events if event["event"] == "variable_unknown"]
    assert warned == [("RAFTKV_MAX_CONECTIONS", "RAFTKV_MAX_CONNECTIONS")]


@pytest.mark.long
def test_a_node_with_a_bad_file_does_not_start(tmp_path: Path) -> None:
    """It ends with exit code 2, says what is wrong and makes nothing."""
    path = tmp_path / "node.toml"
    path.write_text(
        'name = "n1"\ndata_dir = "data"\nclient = "127.0.0.1:1"\npeer = "127.0.0.1:2"\ncompact_entrys = 5\n'
    )
    with node(tmp_path, "--config", str(path)) as process:
        assert process.wait(DEADLINE_SECONDS) == 2
    assert "did you mean compact_entries?" in (tmp_path / "node.log").read_text()
    assert not (tmp_path / "data").exists()
