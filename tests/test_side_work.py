"""Logging and other side work fail without consequences, and a node that must stop says why."""

import builtins
import io
import logging
from unittest import mock

import pytest
import structlog
from structlog.testing import capture_logs

import raftkv
from raftkv.server.reports import status
from raftkv.support.events import event_logger
from raftkv.support.side_work import SideWork
from raftkv.testing import Cluster
from tests.waiting import wait_until


def test_side_work_goes_on_and_logs_only_the_first_of_consecutive_failures():
    work = mock.Mock(side_effect=[OSError(1), KeyError(2), None, ValueError(3)])
    repeated = SideWork("statistics", work)
    with capture_logs() as logs:
        for _ in range(4):
            repeated()
    assert [(event["event"], event["reason"]) for event in logs] == [
        ("side_work_failed", "OSError(1)"),
        ("side_work_failed", "ValueError(3)"),
    ]


@pytest.fixture
def broken_structlog():
    structlog.configure(processors=[mock.Mock(side_effect=LookupError)])


def test_a_warning_that_structlog_cannot_log_goes_to_the_standard_library(broken_structlog, caplog):
    events = event_logger().bind(node="n1")
    with caplog.at_level(logging.INFO):
        events.info("node_opened")
        events.critical("node_failed", reason="two\nlines")
    assert caplog.messages == ["event=node_failed {'node': 'n1', 'reason': 'two\\nlines'}"]


def test_memory_statistics_need_neither_proc_nor_open():
    with mock.patch.object(builtins, "open", mock.mock_open()) as opened:
        assert status._resident_bytes() > 0
    with mock.patch.object(io, "FileIO", side_effect=FileNotFoundError):
        assert status._resident_bytes() > 0
    opened.assert_not_called()


@pytest.mark.long
def test_calls_name_the_error_that_stopped_a_node_whose_log_fails(broken_structlog):
    with Cluster(1) as cluster:
        [node] = cluster.nodes
        client = node.client
        node._run._loop.call_soon_threadsafe(node._run._server._runtime.fail, KeyError("broken"))
        wait_until("the node stops", lambda: node._run.ends(0))
        for each in (client, cluster.client):
            with pytest.raises(raftkv.Unavailable, match="has stopped: KeyError: 'broken'"):
                each.within(0.2).get("a")


def test_a_filter_that_raises_is_reported_as_the_standard_library_reports_its_errors(monkeypatch, capsys):
    monkeypatch.setattr(logging.getLogger("raftkv"), "filters", [mock.Mock(**{"filter.side_effect": LookupError})])
    event_logger().error("node_cannot_run")
    assert "Message: 'node_cannot_run'" in capsys.readouterr().err


@pytest.mark.long
def test_a_shared_node_reports_any_error_that_ends_its_start(tmp_path, monkeypatch):
    monkeypatch.setattr("raftkv.server.server.Server.serve", mock.AsyncMock(side_effect=KeyError("broken")))
    with pytest.raises(KeyError, match="broken"):
        raftkv.Node(tmp_path, client=None, shared=True).start()
