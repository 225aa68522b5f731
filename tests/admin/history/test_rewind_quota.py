"""A rewind does not fill the quota."""

import json
import os
import random
import tempfile

import pytest

from raftkv.admin.history import quota
from tests.admin.history.commands import position, run
from tests.admin.history.values import mistake
from tests.objects.conftest import eventually, node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

MIB = 1 << 20


def report(node):
    return json.loads(node.client.execute("RAFTKV.STATUS"))["report"]


def fill(node, key, mib):
    for start in range(0, 256 * mib, 128):
        node.client.hset(key, mapping={n: random.Random(n).randbytes(4096) for n in range(start, start + 128)})


def test_a_hash_of_half_the_quota_is_never_copied(tmp_path, monkeypatch):
    """Its fields go back in place, and --replace is refused before it writes."""
    with node_at(tmp_path, history_ms=0) as node:
        fill(node, "documents", 9)
    with node_at(tmp_path, quota_bytes=16 * MIB) as node:
        eventually(lambda: report(node)["history"]["since_ms"] and report(node)["quota_used_bytes"])
        wrong = mistake(node, "HDEL documents " + " ".join(map(str, range(200))))
        with monkeypatch.context() as patch:
            patch.setattr(quota, "WAIT_S", 0)
            assert "no space for a copy" in run(node, "rewind", "--undo", wrong, "--replace", "--yes", exit_code=4)
        run(node, "rewind", "--undo", wrong, "--yes")
        assert (node.client.hlen("documents"), node.client.dbsize()) == (9 * 256, 1)


def test_a_rewind_stops_short_of_the_quota_and_resumes(tmp_path, monkeypatch):
    """The application takes the space after the plan was made. It can still write when the rewind has given up."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with node_at(tmp_path / "data", quota_bytes=16 * MIB) as node:
        fill(node, "documents", 4)
        wrong = mistake(node, "DEL documents")

        def take_the_space(client):
            fill(node, "later", 12)
            eventually(lambda: report(node)["quota_used_bytes"] in range(12 * MIB, 15 * MIB))
            return quota.Quota(client)

        with monkeypatch.context() as patch:
            patch.setattr("raftkv.admin.history.plan.Quota", take_the_space)
            patch.setattr(quota, "WAIT_S", 2)
            assert "would fill the quota" in run(node, "rewind", "--undo", wrong, "--yes", exit_code=3)
        assert node.client.set("application", "writes")
        node.client.delete("later")
        run(node, "rewind", "--resume", *tmp_path.glob("raftkv-rewind-*"), "--yes")
        assert node.client.hlen("documents") == 4 * 256


@pytest.mark.exhaustive
def test_deleted_data_does_not_keep_itself_from_coming_back(tmp_path):
    """It filled more than half of a small quota, and counts as used until the node compacts it."""
    with node_at(tmp_path, history_ms=0) as node:
        fill(node, "documents", 5)
    with node_at(tmp_path, quota_bytes=8 * MIB) as node:
        eventually(lambda: report(node)["history"]["since_ms"])
        run(node, "rewind", "--undo", mistake(node, "FLUSHALL"), "--yes")
        assert node.client.hlen("documents") == 5 * 256


def test_a_mistake_that_fills_the_quota_keeps_its_history(tmp_path):
    """The compaction that it causes leaves the history with its own copy of data that takes 75% of the quota."""
    with node_at(tmp_path, history_ms=0) as node:
        fill(node, "documents", 6)
    with node_at(tmp_path, quota_bytes=8 * MIB) as node:
        eventually(lambda: report(node)["history"]["since_ms"])
        then, good = position(node), node.client.hget("documents", "0")
        for n in range(0, 512, 64):
            node.client.hset("documents", mapping={n + more: os.urandom(4096) for more in range(64)})
        eventually(lambda: report(node)["history"]["size_bytes"] > 6 * MIB)
        run(node, "rewind", "--to", then, "--yes")
        assert node.client.hget("documents", "0") == good
