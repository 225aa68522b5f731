"""A command never enters an entry of an older machine version, and is served from a new cluster's first request."""

import pytest

from raftkv.kv.batch import decode_batch
from raftkv.kv.commands.table import decode_applied, decode_logged, needed_version
from raftkv.kv.replies import OK, Failure
from raftkv.node.router.frontend.transactions import ABORTED, QUEUED
from tests.kv.newer_commands import add_newer_commands
from tests.node.router.harness import RouterHarness
from tests.node.router.versions import FixedVersions

SESSION = "ab" * 16
REFUSAL = Failure(
    "ERR", "this command needs machine version 2 and the cluster is at version 1: upgrade raftkv on n2, n3"
)


@pytest.fixture(autouse=True)
def _newer_commands(monkeypatch):
    add_newer_commands(monkeypatch)


def leader(version):
    harness = RouterHarness(version=version)
    harness.lead()
    return harness


def submit(harness, *requests):
    harness.router.submit(1, [request.encode().split() for request in requests], harness.now_ms)
    harness.flush()


def ask(harness, *requests):
    """The replies to a pipeline, after checking that no entry holds a command above its version."""
    submit(harness, *requests)
    for _ in requests:
        harness.confirm()
        harness.commit()
    for batch in map(decode_batch, harness.replica.log):
        assert all(decode_applied(group.commands, batch.machine_version) for group in batch.session_batches)
        assert all(
            needed_version(each) <= batch.machine_version
            for group in batch.session_batches
            for each in decode_logged(group.commands)
        )
    return harness.replies.pop(1)


@pytest.mark.parametrize(
    "request_", ["NEWSET k", "NEWGET k", "RAFTKV.EXEC 0 3 SET a 1 2 NEWSET k", "RAFTKV.EXEC 0 2 NEWGET k"]
)
def test_a_single_newer_command_is_refused(request_):
    """The refusal names the nodes to upgrade."""
    harness = leader(1)
    assert ask(harness, request_) == [REFUSAL]
    assert harness.replica.log == []


def test_a_script_does_not_carry_a_newer_command_past_version_2():
    """Only version 1 rewrites scripts, so an EVALSHA that it could not run does not excuse its transaction."""
    harness = leader(2)
    assert ask(harness, "SET a 1") == [OK]
    (refusal,) = ask(harness, f"RAFTKV.EXEC 0 3 EVALSHA {'0' * 40} 0 6 RAFTKV.HCAS h f v PX 100")
    assert (refusal.code, "needs machine version 3" in refusal.message) == ("ERR", True)
    assert len(harness.replica.log) == 1


@pytest.mark.parametrize(
    "requests",
    [
        ["GEOADD g 1 1 m"],
        ["GEODIST g m n"],
        ["SET b 1", "RAFTKV.HCAS h f v PX 100", "SET c 1"],
        ["MULTI", "SET b 1", "GEOADD g 1 1 m", "DISCARD"],
        ["RAFTKV.EXEC 0 5 GEOADD g 1 1 m"],
        [f"RAFTKV.SESSION {SESSION}", f"RAFTKV.ONCE {SESSION} 1 0 GEOADD g 1 1 m"],
    ],
)
def test_a_newer_command_is_refused_in_every_database(requests):
    """Version 2 knows the wrapper of a database, but not the command inside. The other requests succeed."""
    harness = leader(2)
    assert ask(harness, "SET a 1") == [OK]
    assert ask(harness, "SELECT 1") == [OK]
    [refusal] = [reply for reply in ask(harness, *requests) if isinstance(reply, Failure)]
    assert (refusal.code, "needs machine version 3" in refusal.message) == ("ERR", True)


def test_a_newer_command_in_a_pipeline_is_refused_alone():
    """The writes around it take effect."""
    old, new = "RAFTKV.EXEC 0 2 INCR n", "RAFTKV.EXEC 0 2 NEWSET k"
    assert ask(leader(1), "INCR n", "NEWSET k", old, new, "INCR n") == [1, REFUSAL, [2], REFUSAL, 3]


def test_a_newer_command_aborts_its_transaction():
    """It is refused when it is queued, as an unknown command is."""
    assert ask(leader(1), "MULTI", "INCR n", "NEWSET k", "EXEC", "INCR n") == [OK, QUEUED, REFUSAL, ABORTED, 1]


@pytest.mark.parametrize("inner", ["NEWSET k", "RAFTKV.EXEC 0 2 NEWSET k"])
def test_a_refusal_in_a_session_uses_its_sequence_number(inner):
    """The session goes on, and a retry after the upgrade gets the same reply."""
    harness = leader(1)
    refused = f"RAFTKV.ONCE {SESSION} 1 0 {inner}"
    assert ask(harness, f"RAFTKV.SESSION {SESSION}", refused, f"RAFTKV.ONCE {SESSION} 2 0 INCR n") == [OK, REFUSAL, 1]
    harness.replica.versions.version = 2
    harness.commit_groups()
    assert ask(harness, refused, "EXISTS k") == [REFUSAL, 0]


def test_a_newer_command_waits_for_a_raise_that_is_under_way():
    """It keeps its place in the pipeline."""
    harness = leader(2)
    submit(harness, "NEWSET k", "GET k")
    assert (harness.replica.log, harness.replies) == ([], {})
    harness.commit_groups()
    harness.commit()
    harness.confirm()
    assert harness.replies.pop(1) == [OK, b"new"]
    once = f"RAFTKV.ONCE {SESSION} 1 0 RAFTKV.EXEC 0 2 NEWSET j"
    replies = ask(harness, "MULTI", "NEWSET i", "NEWGET i", "EXEC", f"RAFTKV.SESSION {SESSION}", once)
    assert replies == [OK, QUEUED, QUEUED, [OK, b"new"], OK, [OK]]


def test_a_pipeline_waits_for_the_version_only_once():
    """When the raise does not come, every command is told that it did not happen, and may be retried."""
    harness = leader(2)
    submit(harness, "NEWSET a", "NEWSET b", f"RAFTKV.ONCE {SESSION} 1 0 NEWSET c")
    for _ in range(harness.settings.timeout_ms // 100):
        assert not harness.replies
        harness.now_ms += 100
        harness.router.tick(harness.now_ms)
        harness.flush()
    assert [reply.code for reply in harness.replies[1]] == ["CLUSTERDOWN"] * 3
    assert harness.replica.log == []


def test_a_node_that_does_not_know_the_version_of_the_cluster_refuses_nothing(monkeypatch):
    harness = leader(1)
    with monkeypatch.context() as leaderless:
        leaderless.setattr(FixedVersions, "current", None)
        submit(harness, "NEWSET k")
    assert not harness.replies.get(1)
    harness.router.tick(harness.now_ms)
    harness.flush()
    assert harness.replies[1] == [REFUSAL]


def test_an_idle_leader_raises_the_version():
    """It proposes an empty batch."""
    harness = leader(2)
    harness.replica.versions.raise_is_due = True
    harness.router.tick(harness.now_ms)
    assert [(batch.machine_version, batch.session_batches) for batch in harness.batches()] == [(2, [])]
