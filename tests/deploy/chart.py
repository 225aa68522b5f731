"""Renders the Helm chart. `python -m tests.deploy.chart` copies the alerts into it, and regenerates raftkv.yaml."""

import re
import subprocess
from pathlib import Path

CHART = Path(__file__).parents[2] / "deploy/helm/raftkv"
MANIFEST = CHART.parents[1] / "kubernetes/raftkv.yaml"
ALERTS = CHART.parents[1] / "monitoring/alerts.yml"
HEADER = """\
# Three nodes with TLS and a password. The secrets raftkv-0, raftkv-1 and raftkv-2 hold the nodes' directories from
# `raftkv init`. See docs/operations/kubernetes.md. Generated from deploy/helm/raftkv by `python -m tests.deploy.chart`.
"""


def render(*options, release="raftkv", chart=CHART):
    """Return the output of `helm template`, or raise `subprocess.CalledProcessError`."""
    command = ["helm", "template", release, chart, "--namespace=default", *options]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def manifest():
    """Return the text of raftkv.yaml. Blank lines are dropped, because Helm's versions differ in them."""
    return HEADER + re.sub(r"(?m)^(# Source: .*)?\n", "", render("--set=secretPerPod=true")).removeprefix("---\n")


if __name__ == "__main__":
    (CHART / ALERTS.name).write_text(ALERTS.read_text())
    MANIFEST.write_text(manifest())
