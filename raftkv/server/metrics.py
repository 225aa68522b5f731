"""Renders /metrics. Imported only if the node has an admin port, because the library takes several megabytes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from raftkv import __version__

CONTENT_TYPE = CONTENT_TYPE_LATEST

Gauges = Mapping[str, tuple[str, float]]
"""The help text and the value of each gauge, by name."""


class _Collector(Collector):
    def __init__(self, gauges: Gauges) -> None:
        self._gauges = gauges

    def collect(self) -> Iterator[GaugeMetricFamily]:
        for name, (text, value) in self._gauges.items():
            yield GaugeMetricFamily(name, text, value)
        build = GaugeMetricFamily("raftkv_build_info", "Always 1; the label names the release", labels=["release"])
        build.add_metric([__version__], 1)
        yield build


def as_text(gauges: Gauges) -> bytes:
    """Return `gauges` and the release in the Prometheus text format.

    The library's global registry is not used, because it belongs to the program that embeds the node.
    """
    return generate_latest(_Collector(gauges))
