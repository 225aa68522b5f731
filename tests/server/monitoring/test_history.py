"""The samples behind the live page's charts."""

import pytest

from raftkv.kv.replies import NO_ARRAY, OK, Failure
from raftkv.node.router.stats import CommandStatistics
from raftkv.server.monitoring.history import History, Sample


def test_a_sample_covers_only_its_own_interval():
    """Rates are per second, and an idle interval has no latencies."""
    statistics = CommandStatistics()
    statistics.answered_one(statistics.counters_for([b"set"]), OK, 5_000)
    history = History(statistics, 0)
    for _ in range(100):
        statistics.answered_one(statistics.counters_for([b"set"]), OK, 10)
    statistics.answered_one(statistics.counters_for([b"get"]), Failure("CLUSTERDOWN", "no leader"), 60_000)
    history.fsyncs.append(0.0015)
    history.sample(2_000)
    history.sample(3_000)
    assert list(history.samples) == [
        Sample(2_000, 0, 50, 0, 0.5, read_p99_ms=60_000, write_p99_ms=10, fsync_p99_ms=1.5),
        Sample(3_000, 0, 0, 0, 0),
    ]


@pytest.mark.parametrize(
    ("waits_ms", "p99_ms"),
    [([5_100], 5_100), ([0], 0), ([3] * 98 + [5_100], 5_100), ([3] * 99 + [5_100], 3), (range(1, 1001), 990)],
)
def test_a_percentile_is_a_duration_that_has_occurred(waits_ms, p99_ms):
    statistics = CommandStatistics()
    history = History(statistics, 0)
    for waited_ms in waits_ms:
        statistics.answered_one(statistics.counters_for([b"set"]), OK, waited_ms)
        statistics.latencies()  # as a scrape does
        history.fsyncs.append(waited_ms / 1000)
    history.sample(1_000)
    assert (history.samples[0].write_p99_ms, history.samples[0].fsync_p99_ms) == (p99_ms, p99_ms)


def rates_after(*exchanges):
    statistics = CommandStatistics()
    history = History(statistics, 0)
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


@pytest.mark.parametrize("command", [b"raftkv.exec 1", b"raftkv.once id 1 0 raftkv.exec 1"])
def test_a_clients_transaction_is_a_write_unless_a_watched_key_has_changed(command):
    assert rates_after((command, [OK]), (command, NO_ARRAY), (command, NO_ARRAY)) == (0, 1, 2, 0)
