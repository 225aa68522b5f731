"""`raftkv worker` with a fenced node outlasts the start of its successor."""

import subprocess
import sys
from contextlib import ExitStack

import pytest

from raftkv.backup.continuous import successor
from raftkv.backup.continuous.claims import claim_above, list_claims, write_claim
from raftkv.backup.stores.location import locate
from raftkv.net.loopback import HOST, Ports
from raftkv.tasks.fenced import wait_for_successor
from tests.backup.continuous.nodes import logging_node
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

APP = """
import logging, raftkv
from raftkv.backup.continuous import claims
from raftkv.backup.restore import takeover

logging.basicConfig(level=logging.INFO)
node = raftkv.Node(
    "data", client=None, peer={peer!r}, shared={shared},
    backup_to="backups", backup_log_ms=20, restore_if_empty=True, take_over=True,
)
tasks = raftkv.Tasks(node)

@tasks.task
def work() -> None: ...

def lose_the_race(root, claim):
    claims.write_claim(root, claims.claim_above(claim))
    claims.write_claim(root, claim)

if {when!r} in ("starting", "importing"):
    takeover.write_claim = lose_the_race
if {when!r} == "importing":
    node.start()
"""


@pytest.fixture
def root(tmp_path):
    (tmp_path / "backups").mkdir()
    return locate(str(tmp_path / "backups"))


def instance(directory, **settings):
    return logging_node(directory, directory.parent / "backups", restore_if_empty=True, take_over=True, **settings)


def fence(root):
    write_claim(root, claim_above(list_claims(root)[-1]))


@pytest.mark.parametrize(
    ("when", "shared", "end"),
    [
        ("running", False, "successor"),
        ("importing", False, "signal"),
        pytest.param("running", True, "signal", marks=pytest.mark.exhaustive),
        pytest.param("attached", True, "successor", marks=pytest.mark.exhaustive),
        pytest.param("starting", True, "successor", marks=pytest.mark.exhaustive),
    ],
)
def test_the_worker_exits_only_after_its_successor_serves_or_a_signal(tmp_path, root, when, shared, end):
    (tmp_path / "app.py").write_text(APP.format(when=when, shared=shared, peer=f"{HOST}:{Ports.free(1).peer[0]}"))
    command, log = [sys.executable, "-m", "raftkv", "worker", "app", "--concurrency", "1"], tmp_path / "log"
    with ExitStack() as stack:
        if when == "attached":
            stack.enter_context(instance(tmp_path / "data", shared=True))
        worker = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, stderr=stack.enter_context(log.open("w"))))
        stack.callback(worker.kill)
        if when in ("running", "attached"):
            wait_until("the worker", lambda: "worker_ready" in log.read_text())
            fence(root)
        wait_until("the wait", lambda: "raftkv.worker:event=successor_awaited" in log.read_text())
        with pytest.raises(subprocess.TimeoutExpired):
            worker.wait(1)
        if end == "signal":
            worker.terminate()
        else:
            stack.enter_context(instance(tmp_path / "new"))
        assert worker.wait(DEADLINE_SECONDS) == 1
    assert "is fenced" in log.read_text()
    assert "raftkv.worker:event=successor_missing" not in log.read_text()


def test_the_wait_for_a_dead_successor_ends(tmp_path, root, monkeypatch, caplog):
    monkeypatch.setattr(successor, "WAIT_S", 0)
    instance(tmp_path / "old").start().close()
    assert successor.highest_claim_serves(root)
    fence(root)
    assert not successor.highest_claim_serves(root)
    wait_for_successor(str(tmp_path / "backups"), 0, lambda: False)
    assert "successor_missing" in caplog.text


def test_a_claim_that_is_lower_only_in_its_last_digit_does_not_serve(tmp_path, root, monkeypatch):
    monkeypatch.setattr("raftkv.backup.restore.takeover.claim_above", lambda highest: f"{1:012}-{0:016}")
    instance(tmp_path / "old").start().close()
    write_claim(root, f"{1:012}-{1:016}")
    assert not successor.highest_claim_serves(root)
