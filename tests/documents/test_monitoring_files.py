"""The alert rules and the dashboard in deploy/monitoring. The tests that need promtool skip without it."""

import json
import re

import pytest

from tests.documents import metrics_table
from tests.documents.pages import ROOT
from tests.documents.prometheus import FILES, promtool


def read(name):
    return (FILES / name).read_text(encoding="utf-8")


@pytest.mark.long
def test_the_rules_pass_their_scenarios():
    """The configuration is valid, and each scenario fires exactly its alerts."""
    promtool("check", "config", "prometheus.yml")
    promtool("test", "rules", "alerts.test.yml")


def test_every_alert_is_tested_and_documented():
    """Each fires in some scenario, and has a row in the manual."""
    alerts = set(re.findall(r"alert: (\w+)", read("alerts.yml")))
    manual = (ROOT / "docs/reference/alerts.md").read_text(encoding="utf-8")
    assert alerts == set(re.findall(r'alertname="(\w+)"', read("alerts.test.yml")))
    assert alerts == set(re.findall(r"`(Raftkv\w+)`", manual))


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


@pytest.mark.long
@pytest.mark.parametrize("name", ["alerts.yml", "dashboard.json"])
def test_only_metrics_that_exist_are_used(name):
    """A misspelled name is valid PromQL, and would keep an alert silent forever."""
    used = {each.removesuffix("_bucket") for each in re.findall(r"\b(?:raftkv|process)_\w+", read(name))}
    assert used - set(metrics_table.metrics()) == set()
