"""Exports and imports on clusters that lose a node or reach their quota, and the live page's count of keys."""

import json
import random
import threading
import urllib.request

import pytest
from click.testing import CliRunner

from raftkv.admin.transfer.loader import Loader
from raftkv.admin.transfer.snapshot import Snapshot
from raftkv_cli.main import main

pytestmark = pytest.mark.long


def test_both_directions_survive_the_loss_of_their_node(cluster, monkeypatch):
    """No element is lost or repeated."""
    lines = [{"key": f"k{number:04}", "type": "list", "value": ["a", "b"], "db": 0} for number in range(4500)]
    first = cluster.wait_for_leader()
    servers = ",".join(map(cluster.address, sorted(cluster.names, key=lambda name: name != first)))
    cluster.redis(first).flushall()
    write, fill = Loader.write, Snapshot.fill

    lock = threading.Lock()

    def kill(*_):
        with lock:
            if first in cluster.running():
                cluster.kill(first)

    monkeypatch.setattr(Loader, "write", lambda *arguments: kill(write(*arguments)))
    result = CliRunner().invoke(main, ["import", "-", "--server", servers], input="\n".join(map(json.dumps, lines)))
    assert result.output == "copied 4,500 keys\n"
    cluster.start(first)
    cluster.wait("the restarted node", lambda: cluster.status().node(first).lag == 0)
    monkeypatch.setattr(Snapshot, "fill", lambda self, source, pages, progress: fill(self, source, pages, kill))
    exported = CliRunner().invoke(main, ["export", "--server", servers]).stdout.splitlines()[1:-1]
    assert [*map(json.loads, sorted(exported))] == lines


def test_the_live_page_counts_keys_and_an_import_stops_at_the_quota(make_cluster):
    """The page shows no key, and the import says how many it has written."""
    cluster = make_cluster(1, ("--quota-bytes", "5000000"))
    cluster.redis(cluster.wait_for_leader()).flushall()
    numbers = range(1_200)  # 120 MB, because the quota may be exceeded by 64 MiB until a compaction ends
    text = json.dumps({f"secret{number}": random.Random(number).randbytes(50_000).hex() for number in numbers})
    command = "import", "-", "--timeout", "15", "--server", cluster.address("n1")  # it waits this long for space
    result = CliRunner().invoke(main, [*command, "--db", "3"], input=text)
    assert (result.exit_code, "quota" in result.stderr) == (1, True)

    def counted():
        with urllib.request.urlopen(f"http://{cluster.nodes.spec('n1').admin}/overview") as reply:
            overview = json.load(reply)
        return overview["keys"] and overview

    overview = cluster.wait("the count", counted)
    assert f"after {overview['keys']} keys" in result.stderr
    assert overview["quota_bytes"] == 5_000_000
    assert overview["quota_used_bytes"] > 0
    assert "secret" not in json.dumps(overview)

    client = cluster.redis("n1")
    client.select(3)
    key = client.randomkey()
    line = json.dumps({"key": key, "type": "list", "value": ["v" * 1_000_000], "db": 3})
    result = CliRunner().invoke(main, [*command, "--replace"], input=line)
    assert client.type(key) == ("string" if result.exit_code else "list")  # a refused write deletes nothing
