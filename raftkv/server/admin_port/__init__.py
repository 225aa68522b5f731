"""The admin port. `server.monitoring` provides the content of its live page.

- `http`: the HTTP server and its pages.
- `metric_types`: describes counters, gauges and histograms without the Prometheus library.
- `metrics`: the Prometheus text format.
- `readiness`: the check behind /readyz.
"""
