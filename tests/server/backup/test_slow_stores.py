"""The time limits of starting and closing a real node apply only while nothing advances."""

import signal
import threading
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from raftkv.backup.stores.location import LocalDirectory
from raftkv.embedded import start_deadline
from raftkv.embedded.start_deadline import DefaultTimeout, StartDeadline
from raftkv.errors import BackupError, Unavailable
from raftkv.server.backup import uploader
from raftkv_bench.systems.s3_server import _error
from tests.backup.continuous.nodes import logging_node, wait_for_backup
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.mark.parametrize(("timeout_s", "left_s"), [(DefaultTimeout(60), [60, 10]), (60.0, [10, -40])])
def test_a_restore_extends_only_the_default_timeout(monkeypatch, timeout_s, left_s):
    now = SimpleNamespace(seconds=0, steps=0)
    monkeypatch.setattr(start_deadline, "time", SimpleNamespace(monotonic=lambda: now.seconds))
    deadline = StartDeadline(timeout_s, lambda: now.steps)
    now.steps = 1
    for expected_s in left_s:
        now.seconds += 50
        assert deadline.left_s() == expected_s


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"take_over": True}, {"shared": True}], ids=str)
def test_a_start_that_times_out_names_the_error_of_the_store(tmp_path, s3, monkeypatch, settings):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    requests = []
    s3.execute = lambda *request: requests.append(request) or _error(503, "ServiceUnavailable")
    monkeypatch.setattr(StartDeadline, "left_s", lambda deadline: 0.0 if len(requests) > 1 else 0.05)
    node = logging_node(tmp_path, "s3://backups/app", restore_if_empty=True, **settings)
    with pytest.raises(Unavailable, match="ServiceUnavailable"):
        node.start()


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
def test_a_signal_ends_a_last_upload_that_would_go_on(tmp_path, monkeypatch, shared):
    (tmp_path / "backups").mkdir()
    released, polls = threading.Event(), []

    def advance(uploader):
        polls.append(uploader)
        if len(polls) == 20:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        return float("inf")

    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    node = logging_node(tmp_path / "data", tmp_path / "backups", restore_if_empty=True, shared=shared)
    try:
        with capture_logs() as events, node:
            wait_until("the first backup", lambda: node.status().report.last_backup_ms)
            wait_for_backup(node)
            monkeypatch.setattr(LocalDirectory, "_new_file", lambda *name: released.wait(DEADLINE_SECONDS))
            monkeypatch.setattr(uploader, "FINISH_S", 0.01)
            monkeypatch.setattr(uploader.LogUploader, "_progress_s", advance)
            node.client.set("key", "value")
            with pytest.raises(KeyboardInterrupt):
                node.close()
            wait_until("the error", lambda: "backup_log_incomplete" in [event["event"] for event in events])
            assert "backup_log_slow" in [event["event"] for event in events]
            with pytest.raises(BackupError):
                node.close()
    finally:
        released.set()
        signal.signal(signal.SIGUSR1, previous)
