"""An age such as `10m` counts from the start of a command, however long it takes to reach a node."""

from itertools import count
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from raftkv.backup.history import nodes
from raftkv.backup.history.protocol import Cursor, ListWrites, Time
from raftkv.client.direct import DirectConnection
from raftkv_cli.main import main
from tests.objects.conftest import node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.mark.parametrize(
    "line", ["rewind --to 10m --yes", "rewind --to 10m", "history --since 10m", "backup create past --at 10m"]
)
def test_slow_connections_do_not_move_the_moment(line, monkeypatch, tmp_path):
    """On the test's clock, each connection takes a minute."""
    now_s = 0
    connect = DirectConnection.__init__
    asked = []

    def connect_slowly(*args, **options):
        nonlocal now_s
        now_s += 60
        connect(*args, **options)

    def recording_cursor(request, **options):
        asked.append((request.since if isinstance(request, ListWrites) else request.moment, now_s))
        return Cursor(request, **options)

    with node_at(None) as node:
        node.client.set("key", 1)
        monkeypatch.chdir(tmp_path)
        monkeypatch.setattr(DirectConnection, "__init__", connect_slowly)
        monkeypatch.setattr(nodes, "time", SimpleNamespace(monotonic=lambda: now_s))
        monkeypatch.setattr(nodes, "Cursor", recording_cursor)
        CliRunner().invoke(main, [*line.split(), "--server", node.url], catch_exceptions=False)
    [(moment, waited_s)] = asked
    assert waited_s > 0
    assert moment == Time(1000 * (600 + waited_s), ago=True)


def test_now_stays_the_present(monkeypatch):
    """At a node whose clock is behind, the last write has the age 0."""
    monkeypatch.setattr(nodes, "time", SimpleNamespace(monotonic=count().__next__))
    request = ListWrites(Time(0, ago=True))
    assert nodes.fixed_request(request)() == request
