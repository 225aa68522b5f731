"""The text of /metrics. Loaded by a node only if it has an admin port: the library takes several megabytes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from raftkv import __version__

CONTENT_TYPE = CONTENT_TYPE_LATEST

Gauges = Mapping[str, tuple[str, float]]
"""What each is, and its value, by name."""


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
    """`gauges` and the release, in Prometheus's text format. The library's global registry is left to the program that embeds a node."""
    return generate_latest(_Collector(gauges))
