"""`Metric`: one metric with its samples. `server.admin_port.metrics` renders it."""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

from raftkv.support.histogram import Histogram

Value = float | Histogram
Samples = Mapping[str, Value] | Mapping[tuple[str, ...], Value]
"""Values by the value of one label, or by the values of several."""


class Metric(Struct, frozen=True):
    """A metric. The keys of `samples` are the values of `labels`."""

    kind: Literal["counter", "gauge", "histogram"]
    name: str
    help: str
    labels: tuple[str, ...]
    samples: Mapping[tuple[str, ...], Value]


def counter(name: str, text: str, samples: float | Samples, *labels: str) -> Metric:
    """Describe a value that only grows while the process runs."""
    return Metric("counter", name, text, labels, _by_labels(samples))


def gauge(name: str, text: str, samples: float | Samples, *labels: str) -> Metric:
    """Describe a value that may rise and fall."""
    return Metric("gauge", name, text, labels, _by_labels(samples))


def histogram(name: str, text: str, samples: Histogram | Samples, *labels: str) -> Metric:
    """Describe a distribution of durations."""
    return Metric("histogram", name, text, labels, _by_labels(samples))


def _by_labels(samples: Value | Samples) -> dict[tuple[str, ...], Value]:
    if not isinstance(samples, Mapping):
        return {(): samples}
    return {(key,) if isinstance(key, str) else key: value for key, value in samples.items()}
