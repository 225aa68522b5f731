"""Generates the reference of the alerts from their rules in deploy/monitoring."""

import re
from pathlib import Path

import yaml

from tests.documents.markdown import table

RULES = Path(__file__).parents[2] / "deploy/monitoring/alerts.yml"

_HEAD = """# Alerts

[The rules](../../deploy/monitoring/alerts.yml) have the exact conditions, and
[Monitoring](../operations/monitoring.md#alerts) says how to load them. Words in capitals stand for labels and values.
"""


def _without_templates(text):
    return re.sub(r"\{\{ \$(?:labels\.)?(\w+)[^}]*\}\}", lambda match: match[1].upper(), text)


def render():
    """Return the page, with the critical alerts first."""
    rules = [rule for group in yaml.safe_load(RULES.read_bytes())["groups"] for rule in group["rules"]]
    rows = [
        (
            f"`{rule['alert']}`",
            rule["labels"]["severity"],
            rule.get("for", "0m"),
            _without_templates(rule["annotations"]["summary"]),
            _without_templates(rule["annotations"]["description"]),
        )
        for rule in sorted(rules, key=lambda rule: rule["labels"]["severity"])
    ]
    return "\n".join([_HEAD, *table(("alert", "severity", "after", "meaning", "next step"), rows)])
