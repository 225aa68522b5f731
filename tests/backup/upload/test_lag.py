"""The age of the oldest write that is not backed up."""

from raftkv.backup.upload.lag import MAX_SAMPLES, Lag


def test_idle_time_does_not_count():
    lag = Lag(0)
    lag.applied(1, 0, 100)
    assert lag.lag_ms(1, 1, 9_000) == 0
    lag.applied(2, 1, 10_000)
    assert lag.lag_ms(2, 1, 10_300) == 300


def test_a_long_outage_takes_bounded_memory_and_is_never_understated():
    lag = Lag(0)
    for index in range(1, 5001):
        lag.applied(index, 0, 100 * index)
    assert len(lag._samples) <= MAX_SAMPLES
    assert lag.lag_ms(5000, 0, 500_000) == 499_900
    assert all(lag.lag_ms(5000, index - 1, 500_000) >= 500_000 - 100 * index for index in range(1, 5001))
