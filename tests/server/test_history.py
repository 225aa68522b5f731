"""The samples behind the live page's charts."""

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
        Sample(2_000, 0.5, 50, 0, 0.5, read_p99_ms=10_000, write_p99_ms=9.95, fsync_p99_ms=1.99),
        Sample(3_000, 0, 0, 0, 0),
    ]
