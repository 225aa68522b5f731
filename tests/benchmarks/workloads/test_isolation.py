"""Tests for the noisy neighbour load, and for the isolation and overload workloads."""

import socket
from functools import partial
from pathlib import Path

import pytest

from raftkv.net.loopback import HOST
from raftkv_bench.loads.generator import Plan, execute
from raftkv_bench.loads.noisy_neighbour import NO_ERROR, Neighbour, NeighbourProcess
from raftkv_bench.resp import encode
from raftkv_bench.scenarios import Scenario, on, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads import isolation, overload
from tests.benchmarks.fixed_reply_server import answering
from tests.benchmarks.recording_progress import RecordingProgress

PING = encode(b"PING")
DEADLINE_S = 30.0


def take(connection: socket.socket, size: int) -> None:
    """Receive exactly `size` bytes."""
    while size:
        received = len(connection.recv(size))
        assert received
        size -= received


def accept(server: socket.socket) -> socket.socket:
    """Accept the next connection, with a timeout."""
    server.settimeout(DEADLINE_S)
    connection, _ = server.accept()
    connection.settimeout(DEADLINE_S)
    return connection


@pytest.mark.long
def test_a_neighbour_continues_after_errors() -> None:
    """Errors are counted like other replies, and the next pipeline follows."""
    with socket.create_server((HOST, 0)) as server:
        plan = Neighbour(server.getsockname()[1], PING * 2, replies=2, connections=1)
        with NeighbourProcess(plan) as neighbour, accept(server) as connection:
            for _ in range(3):
                take(connection, 2 * len(PING))
                connection.sendall(b"+PONG\r\n-OVERLOADED try later\r\n")
            take(connection, 2 * len(PING))
            result = neighbour.end()
    assert result.replies.keys() == {NO_ERROR, "OVERLOADED"}
    assert result.replies[NO_ERROR] == result.replies["OVERLOADED"] > 0
    assert result.median_ms.keys() == result.replies.keys()


@pytest.mark.long
def test_a_neighbour_that_does_not_read_sends_continuously() -> None:
    """It does not wait for replies, and reconnects when disconnected."""
    with socket.create_server((HOST, 0)) as server:
        plan = Neighbour(server.getsockname()[1], PING, replies=1, connections=1, reads=False)
        with NeighbourProcess(plan) as neighbour:
            for _ in range(2):
                with accept(server) as connection:
                    take(connection, 100 * len(PING))
            with accept(server):
                result = neighbour.end()
    assert (result.replies, result.lost) == ({}, 2)


def test_errors_are_counted_when_allowed() -> None:
    """Errors have their own histograms by code, separate from successful requests."""
    with answering(b"-OVERLOADED try later\r\n") as port:
        outcome = execute(Plan(port, [PING], connections=1, seconds=0.1, rate=100, may_fail=True))
    assert (outcome.answered, list(outcome.errors)) == (0, ["OVERLOADED"])
    assert outcome.failed in (9, 10)  # the first request is scheduled exactly at the end of the warm-up


def test_late_replies_do_not_count_as_throughput() -> None:
    """Otherwise a server that only queues requests would appear to sustain any rate."""
    with answering(b"+PONG\r\n") as port:
        outcome = execute(Plan(port, [PING], connections=1, seconds=1e-8, rate=1e9, warm_up_s=0.0))
    assert (outcome.answered, outcome.in_time) == (10, 0)


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_tiny_run_with_one_neighbour(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run real nodes with a temporarily stopped follower and one neighbour."""
    monkeypatch.setattr(isolation, "NEIGHBOURS", {"one": lambda port: Neighbour(port, PING, replies=1, connections=1)})
    monkeypatch.setattr(isolation, "SETTLED_S", 0.1)
    monkeypatch.setattr(isolation, "MISSED_MB", 1)
    monkeypatch.setattr(isolation, "wait_until_idle", lambda servers: None)
    scenario = Scenario(
        "Neighbours", {"raftkv": lambda directory, recorder: isolation.neighbours(directory, recorder, seconds=0.2)}
    )
    results = run("test", [scenario], [], tmp_path, RecordingProgress())
    assert results.failed == []
    found = {figure.name: figure.median for figure in results.figures}
    assert {"no neighbour: p99", "stopped follower lagging by 1 MB: catch-up time"} <= found.keys()
    assert (found["one: failed"], found["one: neighbour's replies"] > 0) == (0, True)
    assert found[isolation.ALL] == max(
        value for name, value in found.items() if name.endswith("peak node memory") and "control" not in name
    )


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_tiny_overload(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The overload is so short that real nodes treat it as a burst and complete all of it."""
    monkeypatch.setattr(overload, "CONNECTIONS", 20)
    monkeypatch.setattr(overload, "REQUESTS", {"one": overload.REQUESTS["MSET of 1,000 keys"]})
    scenario = Scenario("Overload", on(partial(overload.beyond_capacity, seconds=0.3, settled_s=0.0), Raftkv))
    results = run("test", [scenario], [], tmp_path, RecordingProgress())
    assert results.failed == []
    found = {figure.name: figure.median for figure in results.figures}
    assert (found["one, 0.5 times capacity: failed"], found["one, 3 times capacity: failed"]) == (0, 0)
    assert found["one, 0.5 times capacity: completed"] > 0
    assert "one, 3 times capacity: completed, p99" in found
