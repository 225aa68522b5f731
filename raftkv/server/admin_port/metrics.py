"""Renders /metrics. Imported only if the node has an admin port, because the library takes several megabytes."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate

from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.core import Metric as Family
from prometheus_client.registry import Collector

from raftkv import __version__
from raftkv.server.admin_port.metric_types import Metric, gauge
from raftkv.support.histogram import Histogram

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""Every scraper accepts this version of the format. A newer one must be asked for."""

Gauges = Mapping[str, tuple[str, float]]
"""The help text and the value of each gauge, by name."""

_FAMILIES = {"counter": CounterMetricFamily, "gauge": GaugeMetricFamily, "histogram": HistogramMetricFamily}


class _Collector(Collector):
    def __init__(self, metrics: Sequence[Metric], common: Mapping[str, str]) -> None:
        self._metrics = metrics
        self._common = common

    def collect(self) -> Iterator[Family]:
        for metric in self._metrics:
            family = _FAMILIES[metric.kind](metric.name, metric.help, labels=(*metric.labels, *self._common))
            for own, value in metric.samples.items():
                labels = (*own, *self._common.values())
                if isinstance(value, Histogram):
                    buckets = zip([*map(str, value.bounds), "+Inf"], accumulate(value.counts), strict=True)
                    family.add_metric(labels, list(buckets), value.seconds)
                else:
                    family.add_metric(labels, value)
            yield family


def render(metrics: Sequence[Metric], group: str = "") -> bytes:
    """Return `metrics` in the Prometheus text format. The `group` of a sharded node is a label of every sample.

    The library's global registry is not used, because it belongs to the program that embeds the node.
    """
    return generate_latest(_Collector(metrics, {"group": group} if group else {}))


def as_text(gauges: Gauges, group: str = "") -> bytes:
    """Return `gauges` and the release in the Prometheus text format."""
    build = gauge("raftkv_build_info", "Always 1; the label names the release", {__version__: 1}, "release")
    return render([*(gauge(name, text, value) for name, (text, value) in gauges.items()), build], group)
