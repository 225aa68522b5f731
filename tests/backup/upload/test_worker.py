"""Requests in a child process, and several at once."""

import threading
from contextlib import closing
from types import SimpleNamespace

import pytest

from raftkv.backup.continuous import parallel
from raftkv.backup.continuous.header import Header
from raftkv.backup.upload.branch import Branch
from raftkv.backup.upload.requests import Audit, Findings, Open, Preload, Prune
from raftkv.backup.upload.worker import Worker
from raftkv.errors import BackupError
from tests.backup.continuous.model import Bucket, Cluster
from tests.backup.samples import PASSPHRASE
from tests.waiting import DEADLINE_SECONDS, wait_until


@pytest.mark.long
def test_a_child_uploads_a_segment_with_one_request_and_survives_an_error(s3):
    cluster, requests = Cluster(), []
    with closing(Worker("s3://backups/app", PASSPHRASE, DEADLINE_SECONDS, lambda: False, in_child=True)) as worker:
        worker.call(Open(Header(cluster.source)))
        branch = Branch(worker, cluster.entries())
        s3.deny = lambda method, query: requests.append(method)
        cluster.write()
        branch.extend(cluster.entries())
        assert requests == ["PUT"]
        s3.deny = lambda method, query: method == "PUT"
        cluster.write()
        with pytest.raises(BackupError, match="cannot write"):
            branch.extend(cluster.entries())
        worker.call(Open(Header(cluster.source)))
        assert Branch(worker, cluster.entries()).tip == branch.tip
        assert worker.call(Audit(branch.tip)) == Findings("", "", segments=2)
        assert worker.call(Prune(None)) == []


def test_requests_overlap_keep_their_order_and_do_not_run_far_ahead():
    together, started = threading.Barrier(parallel.THREADS, timeout=DEADLINE_SECONDS), []

    def request(location, item):
        started.append(item)
        together.wait()
        return item

    for number, result in enumerate(parallel.in_parallel(Bucket().root, request, range(20 * parallel.THREADS))):
        assert result == number
        assert len(started) <= number + 2 * parallel.THREADS


@pytest.mark.long
def test_a_child_that_hangs_is_replaced(s3):
    cluster, answers = Cluster(), threading.Event()
    with closing(Worker("s3://backups/app", None, DEADLINE_SECONDS, lambda: False, in_child=True)) as worker:
        worker.call(Open(Header(cluster.source)))
        child, worker._limits_s[Prune] = worker._runner._child, 0.1
        s3.deny = lambda method, query: not answers.wait(DEADLINE_SECONDS)
        with pytest.raises(BackupError, match="did not answer"):
            worker.call(Prune(None))
        wait_until("the child to exit", child.has_exited)
        answers.set()
        worker.call(Open(Header(cluster.source)))
        assert Branch(worker, cluster.entries()).end == cluster.present


@pytest.mark.long
def test_loading_the_library_may_take_longer_than_an_upload(tmp_path, monkeypatch):
    times_s, loaded = [0.0, 2.0], threading.Event()

    def monotonic():
        if times_s:
            return times_s.pop(0)
        loaded.set()
        return 2.0

    monkeypatch.setattr("raftkv.backup.upload.worker.time", SimpleNamespace(monotonic=monotonic))
    monkeypatch.setattr(Preload, "run", lambda request, session: loaded.wait(DEADLINE_SECONDS) and "loaded")
    with closing(Worker(str(tmp_path), None, 1.0, lambda: False, in_child=False)) as worker:
        assert worker.call(Preload()) == "loaded"
