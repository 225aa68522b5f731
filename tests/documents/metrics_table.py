"""Generates the metrics reference from the names and help texts in the server's source.

The source is read instead of a running node because some metrics exist only in rare states, such as a log repair.
"""

import ast
import re
from pathlib import Path

from tests.documents.markdown import table

SOURCE = Path(__file__).parents[2] / "raftkv" / "server"

_HEAD = """# Metrics

A node with an admin port serves these gauges at `/metrics`, in Prometheus's text format.
[Monitoring](../operations/monitoring.md#alerts) suggests alerts.
"""


def _pairs(node):
    """Yield the (name, help) expressions of `{name: (help, value)}` and of `Gauge(name, help, ...)`."""
    if isinstance(node, ast.Dict):
        for key, value in zip(node.keys, node.values, strict=True):
            if isinstance(value, ast.Tuple):
                yield key, value.elts[0]
    elif isinstance(node, ast.Call) and len(node.args) >= 2:
        yield node.args[0], node.args[1]


def metrics():
    """Return the help text of every metric, by name."""
    found = {}
    for path in SOURCE.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            for name, text in _pairs(node):
                constant = isinstance(name, ast.Constant) and isinstance(text, ast.Constant)
                if constant and re.fullmatch(r"raftkv_\w+", str(name.value)):
                    found[name.value] = text.value
    return dict(sorted(found.items()))


def render():
    """Return the page."""
    return "\n".join([_HEAD, *table(("metric", "meaning"), [(f"`{name}`", text) for name, text in metrics().items()])])
