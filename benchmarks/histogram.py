"""Latencies as HDR histograms (1 µs to 1 hour, 3 significant digits), encoded as strings that can be merged."""

from collections.abc import Iterable

HIGHEST_US = 3_600_000_000
DIGITS = 3


def encoded(latencies_s: Iterable[float]) -> str:
    """Return a histogram of `latencies_s` in the standard HdrHistogram encoding."""
    from hdrh.histogram import HdrHistogram  # the quick suite runs without it

    histogram = HdrHistogram(1, HIGHEST_US, DIGITS)
    for latency in latencies_s:
        histogram.record_value(max(1, round(latency * 1_000_000)))
    text: bytes = histogram.encode()
    return text.decode()


def percentiles_ms(texts: Iterable[str], percentiles: Iterable[float]) -> list[float]:
    """Merge the encoded histograms and return their `percentiles` in milliseconds. Percentile 100 is the maximum."""
    from hdrh.histogram import HdrHistogram

    merged = HdrHistogram(1, HIGHEST_US, DIGITS)
    for text in texts:
        merged.decode_and_add(text.encode())
    return [merged.get_value_at_percentile(one) / 1000 for one in percentiles]
