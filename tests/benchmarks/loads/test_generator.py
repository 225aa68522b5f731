"""Tests for the load generator, against stub servers in this process, and for its histograms."""

import pytest

from raftkv_bench.histogram import encoded, percentiles_ms
from raftkv_bench.loads.generator import Plan, execute
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode
from tests.benchmarks.fixed_reply_server import answering

PING = encode(b"PING")


def test_an_open_loop_measures_from_the_scheduled_time() -> None:
    """If the server holds 50 requests until the last arrives, the first waits 49 intervals and the median 24."""
    with answering(b"+PONG\r\n", held=50) as port:
        outcome = execute(Plan(port, [PING], connections=1, seconds=0.1, rate=500, warm_up_s=0.0))
    half, slowest = percentiles_ms([outcome.histogram], [50, 100])
    assert half >= 24 * 2
    assert slowest >= 49 * 2


def test_a_closed_loop_asks_again_when_it_has_all_replies() -> None:
    """Four pipelined requests are sent together and count as one. The server replies only once it has all four."""
    with answering(b"+OK\r\n", held=4) as port:
        outcome = execute(Plan(port, [PING * 4], connections=1, seconds=0.1, replies=4, warm_up_s=0.0))
    assert outcome.per_second * percentiles_ms([outcome.histogram], [0])[0] <= 1000


def test_a_refused_request_is_no_figure() -> None:
    """An error reply aborts the measurement with its text."""
    with answering(b"-OVERLOADED try later\r\n") as port, pytest.raises(BenchmarkFailed, match="OVERLOADED try later"):
        execute(Plan(port, [PING], connections=1, seconds=0.1, rate=100))


def test_histograms_are_merged() -> None:
    """The percentiles of two rounds cover the latencies of both."""
    quick, slow = encoded([0.001] * 90), encoded([0.1] * 10)
    median, ninety_nine, slowest = percentiles_ms([quick, slow], [50, 99, 100])
    assert median == pytest.approx(1, rel=0.01)
    assert ninety_nine == slowest == pytest.approx(100, rel=0.01)
