"""The history of a real cluster under injected faults is linearizable."""

import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftkv.sim.checkers.linearizability import Call, Verdict
from raftkv_cli.chaos import fsync_fault
from raftkv_cli.chaos.history import check_keys
from raftkv_cli.chaos.nemesis import Action, Kind
from raftkv_cli.chaos.phases import Settings
from raftkv_cli.chaos.run import HISTORY_FILE, Run
from raftkv_cli.devcluster.writers import TIMEOUT_SECONDS
from raftkv_cli.polling import wait_until
from tests.sim.checkers.verdicts import overall

KINDS = (Kind.KILL_LEADER, Kind.PAUSE_FOLLOWER, Kind.ISOLATE_LEADER, Kind.PAUSE_LEADER, Kind.LOSE_STATE, Kind.KILL_ALL)
KILLED = Action(Kind.KILL_ALL, 1, 1.0, 1.2)
"""A segment is closed by the start after a kill, and soon forgotten: what follows follows at once."""
OPERATIONS = 500
SERVED = 50
"""So many operations show that a cluster serves again."""

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGSTOP")


def one_at_a_time(settings: Settings, directory: Path, actions: list[Action]) -> Run:
    """Return a run that injects each fault into a healthy cluster, and repeats one that had no effect.

    Fixed pauses would not do. On a busy machine a node is still starting when the next one fails, and without a majority
    there is neither a leader to hit nor an fsync to fail.
    """

    def recover() -> None:
        members, clients = run._nemesis._members, run._clients
        run._nemesis.heal()
        wait_until("every node to serve", lambda: all(map(members.serves, members.names)), 60.0)
        before = clients.succeeded
        wait_until("the cluster to serve", lambda: clients.succeeded > before + SERVED, 60.0)

    def paced() -> Iterator[Action]:
        counts = run._nemesis.counts
        recover()
        for action in actions:
            before = counts[action.kind]
            while counts[action.kind] == before:
                yield action
                recover()

    run = Run(settings, directory, paced())
    return run


@pytest.mark.exhaustive
def test_histories_are_linearizable(tmp_path: Path) -> None:
    """Clients of all three nodes, while a leader is killed, isolated and hangs, a follower hangs and loses its state, and the whole
    cluster is killed: nothing is lost and each key's history is linearizable, up to a last read of every key through every node; with
    one wrong answer in it it is not."""
    settings = Settings(seed=1, seconds=300.0, min_rate=1.0)
    run = one_at_a_time(settings, tmp_path, [Action(kind, 1, 2.0, 3.0) for kind in KINDS])
    report = run.run()
    assert report.findings == []
    assert report.faults == {str(kind): 1 for kind in KINDS}
    assert min(report.operations[name] for name in ("GET", "SET", "INCR", "DEL")) > OPERATIONS // 5
    assert sum(report.operations.values()) > OPERATIONS
    assert len(report.application_faults) == 6
    assert min(report.applications[name] for name in ("lock grants", "watched revisions", "tasks")) > 1
    assert overall(check_keys(with_one_wrong_answer(run.history)).values()) is Verdict.NOT_LINEARIZABLE


@pytest.mark.exhaustive
def test_corruption_is_detected_and_repaired(tmp_path: Path) -> None:
    """After a kill, one byte is corrupted in the log of a node, twice: each time it is found, the node has the entry again or goes on without
    what another node holds, and the run judges as it does any."""
    settings = Settings(seed=2, seconds=120.0, min_rate=1.0)

    def until_corrupted_twice() -> Iterator[Action]:
        # How soon nodes are back, and forget a segment, depends on the machine: there is not something that can be corrupted after every kill, and
        # a cluster that is killed before it is back does nothing that could be judged.
        while made._nemesis is None or made._nemesis.counts[Kind.CORRUPT_LOG] < 2:
            clients = made._clients
            assert clients is not None
            before = clients.succeeded
            wait_until("the cluster to serve", lambda: clients.succeeded > before + SERVED, 60.0)  # noqa: B023  # called at once
            yield from (KILLED, Action(Kind.CORRUPT_LOG, 1, 0.5, 3.0))

    made = Run(settings, tmp_path, until_corrupted_twice())
    report = made.run()
    assert report.findings == []
    assert report.faults[str(Kind.CORRUPT_LOG)] == 2, report.skipped
    assert report.faults[str(Kind.KILL_ALL)] >= 2
    # The run has checked that both were reported. A kill can come between the first repair and its log event.
    assert sum(report.recoveries.values()) >= 1


@pytest.mark.long
def test_a_node_whose_fsync_fails_stops_and_comes_back(tmp_path: Path) -> None:
    """EIO for every fsync of a node that runs as it is: it ends with exit code 1, says why, acknowledges nothing of it, and starts again;
    nothing is lost."""
    problem = fsync_fault.unsupported_reason()
    if problem is not None:
        pytest.skip(problem)
    actions = [Action(Kind.FAIL_FSYNC, choice, 1.0, 1.0) for choice in (1, 2, 3)]
    report = one_at_a_time(Settings(seed=3, seconds=120.0, min_rate=1.0), tmp_path, actions).run()
    assert report.findings == []
    assert report.faults == {str(Kind.FAIL_FSYNC): 3}, report.skipped
    assert report.recoveries == {"stopped after a failed fsync": 3}


@pytest.mark.exhaustive
@pytest.mark.skipif(sys.platform != "linux", reason="this Python has no prlimit")
def test_nodes_outlast_descriptor_shortages_and_paused_readers(tmp_path: Path) -> None:
    actions = [Action(Kind.TAKE_DESCRIPTORS, choice, 6.0, 6.0) for choice in (1, 5, 0)]
    actions.append(Action(Kind.PAUSE_READERS, 1, 3.0, 3.0))
    report = one_at_a_time(Settings(seed=4, seconds=200.0, min_rate=1.0), tmp_path, actions).run()
    assert report.findings == []
    assert report.faults == {str(Kind.TAKE_DESCRIPTORS): 3, str(Kind.PAUSE_READERS): 1}


@pytest.mark.long
def test_an_interrupted_run_waits_for_no_node_that_hangs(tmp_path: Path) -> None:
    """Ctrl-C while two of three nodes are paused: nobody acknowledges what the writers still wait for."""
    interrupted_at = 0.0

    def actions() -> Iterator[Action]:
        nonlocal interrupted_at
        yield Action(Kind.PAUSE_FOLLOWER, 1, 60.0, 0.1)
        yield Action(Kind.PAUSE_LEADER, 1, 60.0, 0.5)
        interrupted_at = time.monotonic()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        Run(Settings(seed=1, seconds=60.0, clients=2), tmp_path, actions()).run()
    assert time.monotonic() < interrupted_at + TIMEOUT_SECONDS / 2


@pytest.mark.exhaustive
def test_a_run_that_does_too_little_fails(tmp_path: Path) -> None:
    """A rate that no cluster reaches: the run fails, and keeps the history."""
    report = Run(Settings(seed=1, seconds=1.0, min_rate=1e9, clients=2), tmp_path, []).run()
    assert not report.ok
    [finding] = report.findings
    assert finding.startswith("too few operations to check")
    assert report.directory == str(tmp_path)
    assert (tmp_path / HISTORY_FILE).stat().st_size > 0


def with_one_wrong_answer(history: list[Call]) -> list[Call]:
    """`history` in which one read, in the middle of it, answered what nobody ever wrote."""
    reads = sorted((call for call in history if call.operation[0] == "GET"), key=lambda call: call.begin)
    victim = reads[len(reads) // 2]
    return [replace(call, result=b"-1") if call is victim else call for call in history]
