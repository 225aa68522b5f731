"""The samples behind the live page's charts."""

import pytest

from raftkv.kv.replies import OK, Failure
from raftkv.node.router.stats import CommandStatistics
from raftkv.server.monitoring.history import History, Sample
from raftkv.support.histogram import Histogram


def test_a_sample_covers_only_its_own_interval():
    """Rates are per second, percentiles are interpolated within a bucket, and an idle interval has none."""
    statistics, fsyncs = CommandStatistics(), Histogram()
    fsyncs.observe(5.0)
    history = History(statistics, fsyncs, 0)
    for _ in range(100):
        statistics.answered_one(statistics.counters_for([b"set"]), OK, 10)
    statistics.answered_one(statistics.counters_for([b"get"]), Failure("CLUSTERDOWN", "no leader"), 60_000)
    fsyncs.observe(0.0015)
    history.sample(2_000)
    history.sample(3_000)
    assert list(history.samples) == [
        Sample(2_000, 0, 50, 0, 0.5, read_p99_ms=10_000, write_p99_ms=9.95, fsync_p99_ms=1.99),
        Sample(3_000, 0, 0, 0, 0),
    ]


def rates_after(*exchanges):
    statistics = CommandStatistics()
    history = History(statistics, Histogram(), 0)
    for request, reply in exchanges:
        statistics.answered_one(statistics.counters_for(request.split()), reply, 1)
    history.sample(1_000)
    [sample] = history.samples
    return sample.reads_per_s, sample.writes_per_s, sample.others_per_s, sample.errors_per_s


@pytest.mark.parametrize("command", [b"set", b"get", b"blpop", b"ping", b"raftkv.once id 1 0 set", b"unknown"])
def test_a_refused_request_counts_only_as_an_error(command):
    assert rates_after((command, Failure("CLUSTERDOWN", "no leader"))) == (0, 0, 0, 1)


def test_a_write_in_a_new_session_counts_as_one_write():
    assert rates_after((b"raftkv.session id", OK), (b"raftkv.once id 1 0 set key value", OK)) == (0, 1, 1, 0)
