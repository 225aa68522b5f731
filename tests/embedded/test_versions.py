"""Real nodes report their versions, hold the version back on request, and refuse an older release in the handshake."""

import asyncio
import dataclasses
import json

import pytest

from raftkv import __version__
from raftkv.client.direct import DirectConnection
from raftkv.errors import InvalidRequest, InvalidSettings, ProtocolError
from raftkv.kv.versions import MACHINE_VERSION, OLDEST_LIVE_VERSION
from raftkv.server.admin_port.metrics import as_text
from raftkv.server.operations import operator_client
from raftkv.server.peers import peer_transport
from raftkv.server.startup import join


def versions(node):
    """The cluster's version, and the node's release, supported version and allowed version, after a write."""
    with DirectConnection(str(node._settings.client), timeout_s=10) as connection:
        connection.call("SET", "k", "v")
        status = json.loads(connection.call("RAFTKV.STATUS"))
        assert f"raft_machine_version:{status['machine_version']}\r\n".encode() in connection.call("INFO", "raft")
    [own] = status["nodes"]
    return status["machine_version"], own["release"], own["version"], own["max_version"]


def inquire_as_release_2(node, monkeypatch):
    monkeypatch.setattr(join, "MACHINE_VERSION", 9)
    settings = node._settings
    return asyncio.run(join.inquire(dataclasses.replace(settings, name="old", cluster=None, called=str), settings.peer))


def test_a_limit_below_the_oldest_live_version_is_refused(make_node):
    with pytest.raises(InvalidSettings, match="below version 10; set it to that, or remove it"):
        make_node(max_machine_version=OLDEST_LIVE_VERSION - 1)


def test_a_held_node_refuses_a_peer_below_the_oldest_live_version(make_node, monkeypatch):
    with make_node(max_machine_version=OLDEST_LIVE_VERSION) as node:
        assert versions(node) == (OLDEST_LIVE_VERSION, __version__, MACHINE_VERSION, OLDEST_LIVE_VERSION)
        with pytest.raises(ProtocolError, match="upgrade raftkv on old"):
            inquire_as_release_2(node, monkeypatch)


def test_metrics_name_the_release():
    """It is a label, as Prometheus exporters do it."""
    assert f'raftkv_build_info{{release="{__version__}"}} 1.0'.encode() in as_text({})


def test_an_operators_command_refuses_a_node_below_the_oldest_live_version(make_node, monkeypatch):
    """Such a leader would never end a move of the backup."""
    with make_node() as node:
        settings = node._settings
        monkeypatch.setattr(peer_transport, "MACHINE_VERSION", OLDEST_LIVE_VERSION - 1)
        with pytest.raises(InvalidRequest, match="too old"):
            asyncio.run(operator_client.connect(settings.name, settings.peer, settings.secret, None))
