"""History, undo and export take strings that are stored in chunks."""

import json
import random

import pytest

from tests.admin.history.commands import position, run, writes
from tests.objects.conftest import node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

VALUES = {f"k{number}": random.Random(number).randbytes(50_000 * number) for number in range(1, 5)}


@pytest.fixture
def node():
    with node_at(None) as running:
        running.client.mset(VALUES)
        yield running


def test_edited_and_deleted_strings_are_rewound(node):
    """An edit that keeps the length changes nothing in the value row but its revision."""
    then = position(node)
    node.client.execute("SETRANGE", "k2", 70_000, "mistake")
    node.client.delete("k3")
    node.client.set("k4", "short")
    report = json.loads(run(node, "rewind", "--to", then, "--key", "k*", "--yes", "--json"))
    assert sorted(change["key"] for change in report["changes"]) == ["k2", "k3", "k4"]
    assert node.client.mget(*VALUES) == list(VALUES.values())


def test_an_undo_keeps_a_later_write(node):
    """The other strings come back whole."""
    node.client.flushall()
    node.client.set("k4", VALUES["k1"])
    [flush] = [write for write in writes(node) if write["command"] == "FLUSHALL"]
    run(node, "rewind", "--undo", flush["position"], "--yes", exit_code=4)
    assert node.client.mget(*VALUES) == [VALUES[key] for key in ("k1", "k2", "k3", "k1")]


def test_an_export_is_imported_again(node, tmp_path):
    """The export joins the chunks, from the same rows that a backup gets."""
    run(node, "export", str(tmp_path / "keys.jsonl"))
    node.client.flushall()
    run(node, "import", str(tmp_path / "keys.jsonl"))
    assert node.client.mget(*VALUES) == list(VALUES.values())
