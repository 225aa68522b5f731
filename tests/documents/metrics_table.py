"""Generates the metrics reference from the names and help texts in the server's source.

The source is read instead of a running node because some metrics exist only in rare states, such as a log repair.
"""

import ast
import re
from pathlib import Path

from tests.documents.markdown import table

SOURCE = Path(__file__).parents[2] / "raftkv" / "server"

_HEAD = """# Metrics

A node with an admin port serves these metrics at `/metrics`, in Prometheus's text format.
[Monitoring](../operations/monitoring.md#alerts) has alert rules and a dashboard. Counters and histograms start at 0
with the process.
"""


def _definitions(node):
    """Yield the name, help, type and labels of `{name: (help, value)}` and of `counter(name, help, value, *labels)`."""
    if isinstance(node, ast.Dict):
        for key, value in zip(node.keys, node.values, strict=True):
            if isinstance(value, ast.Tuple):
                yield key, value.elts[0], "gauge", []
    elif isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("counter", "gauge", "histogram"):
        yield node.args[0], node.args[1], node.func.id, [label.value for label in node.args[3:]]


def metrics():
    """Return the type, the labels and the help text of every metric, by name."""
    found = {}
    for path in SOURCE.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            for name, text, kind, labels in _definitions(node):
                constant = isinstance(name, ast.Constant) and isinstance(text, ast.Constant)
                if constant and re.fullmatch(r"(raftkv|process)_\w+", str(name.value)):
                    found[name.value] = kind, labels, text.value
    return dict(sorted(found.items()))


def render():
    """Return the page."""
    rows = [
        (f"`{name}{{{','.join(labels)}}}`" if labels else f"`{name}`", kind, text)
        for name, (kind, labels, text) in metrics().items()
    ]
    return "\n".join([_HEAD, *table(("metric", "type", "meaning"), rows)])
