"""The checks on lock holders, watchers and workers, and their processes."""

import sys

import pytest
from msgspec.structs import replace

from raftkv_cli.chaos.applications.checker import Evidence, findings
from raftkv_cli.chaos.applications.processes import Processes
from raftkv_cli.chaos.applications.programs import Change, FencedWrite, read_journal
from raftkv_cli.polling import wait_until

CHANGES = [Change(2, "a", "1"), Change(3, "b", "2"), Change(4, "a", None)]
GOOD = Evidence(
    writes=[
        FencedWrite("9:a", "committed"),
        FencedWrite("9:b", "unknown"),
        FencedWrite("9:c", "unknown"),
        FencedWrite("10:a", "committed"),
        FencedWrite("9:d", "stale"),
        FencedWrite("10:b", "refused"),
    ],
    fenced=["9:a", "9:b", "10:a"],
    puts=CHANGES[:2],
    watched={"watcher1": CHANGES, "watcher2": [*CHANGES, Change(5, "late", "3")]},
    revision=4,
    registry={"b": "2"},
    attempts=[1, 3],
    counter=2,
)


def test_a_correct_run_has_no_findings():
    """A write with an unknown outcome may be there or not, and a watcher may be ahead of the final read."""
    assert findings(GOOD) == []
    assert list(GOOD.counts().values()) == [2, 3, 1, 3, 2, 1]


@pytest.mark.parametrize(
    ("changed", "finding"),
    [
        ({"fenced": ["9:a", "10:a", "9:b"]}, "stale token 9 took effect after one under 10"),
        ({"fenced": ["9:a", "9:d", "10:a"]}, "9:d was stale, and took effect 1 times"),
        ({"fenced": ["9:a", "10:a", "10:b"]}, "10:b was refused, and took effect 1 times"),
        ({"fenced": ["10:a"]}, "9:a was committed, and took effect 0 times"),
        ({"fenced": ["9:a", "9:b", "9:b", "10:a"]}, "9:b was unknown, and took effect 2 times"),
        ({"watched": {"w": CHANGES[::2]}}, "w received revision 4 after revision 2"),
        ({"watched": {"w": [CHANGES[0], *CHANGES]}}, "w received revision 2 after revision 2"),
        ({"puts": [Change(3, "b", "other")]}, "did not receive the put of b at revision 3"),
        ({"registry": {"a": "1", "b": "2"}}, "do not add up to the registry"),
        ({"counter": 3}, "2 tasks raised their counter to 3"),
        ({"counter": 1}, "2 tasks raised their counter to 1"),
    ],
)
def test_each_broken_promise_is_found(changed, finding):
    """And no other."""
    found = findings(replace(GOOD, **changed))
    assert found
    assert all(finding in each for each in found)


def test_a_journal_is_read_up_to_its_last_complete_line(tmp_path):
    """Its process may be in the middle of a write."""
    path = tmp_path / "journal"
    assert read_journal(path, Change) == []
    path.write_bytes(b'{"revision":2,"key":"a","value":"1"}\n{"revision":3')
    assert read_journal(path, Change) == CHANGES[:1]


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="there is no chaos on Windows")
def test_a_process_that_exits_by_itself_is_a_finding(tmp_path):
    """Here its URL is invalid. The finding names the log that has the error."""
    processes = Processes("no url", tmp_path / "applications")
    try:
        processes.start("watcher1")
        wait_until("the watcher to exit", lambda: processes._running["watcher1"].poll(), 60)
    finally:
        processes.close()
    [death] = processes.deaths
    assert death.startswith("watcher1 exited unexpectedly with exit code 1")
    assert "InvalidSettings" in (tmp_path / "applications/watcher1.log").read_text()
