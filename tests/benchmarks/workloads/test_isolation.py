"""The neighbours that others have to live with, and the chapter that measures them."""

from __future__ import annotations

import socket
from functools import partial
from pathlib import Path

import pytest

from raftkv.loopback import HOST
from raftkv_bench.loads.generator import Plan, carry_out
from raftkv_bench.loads.noisy_neighbour import NO_ERROR, Beside, Neighbour
from raftkv_bench.resp import encode
from raftkv_bench.scenarios import Chapter, on, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads import isolation, overload
from tests.benchmarks.loads.test_generator import answering
from tests.benchmarks.test_scenarios import Silent

PING = encode(b"PING")
DEADLINE_S = 30.0


def take(connection: socket.socket, size: int) -> None:
    """Receive so many bytes."""
    while size:
        received = len(connection.recv(size))
        assert received
        size -= received


def accept(server: socket.socket) -> socket.socket:
    """The next connection."""
    server.settimeout(DEADLINE_S)
    connection, _ = server.accept()
    connection.settimeout(DEADLINE_S)
    return connection


def test_a_neighbour_asks_again_whatever_it_is_told() -> None:
    """Refusals are counted beside the other replies, and the next pipeline comes after them."""
    with socket.create_server((HOST, 0)) as server:
        plan = Neighbour(server.getsockname()[1], PING * 2, replies=2, connections=1)
        with Beside(plan) as neighbour, accept(server) as connection:
            for _ in range(3):
                take(connection, 2 * len(PING))
                connection.sendall(b"+PONG\r\n-OVERLOADED try later\r\n")
            take(connection, 2 * len(PING))
            came = neighbour.end()
    assert came.replies.keys() == {NO_ERROR, "OVERLOADED"}
    assert came.replies[NO_ERROR] == came.replies["OVERLOADED"] > 0
    assert came.median_ms.keys() == came.replies.keys()


def test_a_neighbour_that_reads_nothing_asks_without_end() -> None:
    """It waits for no answer, and comes again when it is disconnected."""
    with socket.create_server((HOST, 0)) as server:
        plan = Neighbour(server.getsockname()[1], PING, replies=1, connections=1, reads=False)
        with Beside(plan) as neighbour:
            for _ in range(2):
                with accept(server) as connection:
                    take(connection, 100 * len(PING))
            with accept(server):
                came = neighbour.end()
    assert (came.replies, came.lost) == ({}, 2)


def test_errors_are_counted_where_they_may_come() -> None:
    """They have latencies of their own, by their code, and none among those of the answers."""
    with answering(b"-OVERLOADED try later\r\n") as port:
        outcome = carry_out(Plan(port, [PING], connections=1, seconds=0.1, rate=100, may_fail=True))
    assert (outcome.answered, list(outcome.errors)) == (0, ["OVERLOADED"])
    assert outcome.failed in (9, 10)  # the first is due just when the warm-up ends


def test_what_is_answered_after_the_end_is_no_throughput() -> None:
    """A server that only queues what it is asked for would seem to keep up with any rate."""
    with answering(b"+PONG\r\n") as port:
        outcome = carry_out(Plan(port, [PING], connections=1, seconds=1e-8, rate=1e9, warm_up_s=0.0))
    assert (outcome.answered, outcome.in_time) == (10, 0)


@pytest.mark.long
def test_a_tiny_run_beside_one_neighbour(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Real nodes, one of which is stopped for a while, and a neighbour of theirs."""
    monkeypatch.setattr(isolation, "NEIGHBOURS", {"one": lambda port: Neighbour(port, PING, replies=1, connections=1)})
    monkeypatch.setattr(isolation, "SETTLED_S", 0.1)
    monkeypatch.setattr(isolation, "MISSED_MB", 1)
    monkeypatch.setattr(isolation, "rest", lambda servers: None)
    chapter = Chapter(
        "Neighbours", {"raftkv": lambda directory, notebook: isolation.neighbours(directory, notebook, seconds=0.2)}
    )
    results = run("test", [chapter], [], tmp_path, Silent())
    assert results.failed == []
    found = {figure.name: figure.median for figure in results.figures}
    assert {"alone: p99", "a follower that is stopped, and has missed 1 MB: it catches up in"} <= found.keys()
    assert (found["one: failed"], found["one: they are answered"] > 0) == (0, True)
    assert found[isolation.ALL] == max(
        value for name, value in found.items() if name.endswith("largest node") and "another" not in name
    )


@pytest.mark.long
def test_a_tiny_overload(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Real nodes, and so short a time that it is a burst: all of it is done."""
    monkeypatch.setattr(overload, "CONNECTIONS", 20)
    monkeypatch.setattr(overload, "REQUESTS", {"one": overload.REQUESTS["MSET of 1,000 keys"]})
    chapter = Chapter("Overload", on(partial(overload.beyond_capacity, seconds=0.3, settled_s=0.0), Raftkv))
    results = run("test", [chapter], [], tmp_path, Silent())
    assert results.failed == []
    found = {figure.name: figure.median for figure in results.figures}
    assert (found["one, 0.5 times as many: failed"], found["one, 3 times as many: failed"]) == (0, 0)
    assert found["one, 0.5 times as many: done"] > 0
    assert "one, 3 times as many: done after, p99" in found
