"""The alert rules and the dashboard in deploy/monitoring. The tests that need promtool skip without it."""

import json
import shutil
import subprocess

import pytest

from tests.documents.pages import ROOT

FILES = ROOT / "deploy" / "monitoring"


def promtool(*arguments, stdin=None):
    """Run promtool, and fail with its output unless it succeeds."""
    program = shutil.which("promtool") or pytest.skip("needs promtool on the PATH (Debian's package prometheus)")
    ran = subprocess.run([program, *arguments], input=stdin, cwd=FILES, capture_output=True, text=True, timeout=120)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def read(name):
    return (FILES / name).read_text(encoding="utf-8")


@pytest.mark.long
def test_the_rules_pass_their_scenarios():
    """The configuration is valid, and each scenario fires exactly its alerts."""
    promtool("check", "config", "prometheus.yml")
    promtool("test", "rules", "alerts.test.yml")


def test_the_dashboard_has_valid_queries(tmp_path):
    """Every query is PromQL once Grafana has filled in its variables."""
    queries = [
        one["expr"] for panel in json.loads(read("dashboard.json"))["panels"] for one in panel.get("targets", ())
    ]
    rules = [
        {"record": f"panel:{number}", "expr": query.replace("$__rate_interval", "1m")}
        for number, query in enumerate(queries)
    ]
    assert rules
    (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", str(tmp_path / "rules.yml"))
