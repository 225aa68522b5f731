"""The nemesis: faults follow the seed, are always undone, and never damage more than a minority of the nodes."""

import itertools
import random
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.testing.fault_proxy import Links
from raftkv_cli.chaos import fsync_fault
from raftkv_cli.chaos.checker import InjectedCorruption
from raftkv_cli.chaos.corruption import Flip
from raftkv_cli.chaos.disk_full import SmallDisk
from raftkv_cli.chaos.nemesis import HOLD_SECONDS, PAUSE_SECONDS, Action, Kind, Nemesis, draw
from raftkv_cli.chaos.nodes import Members
from raftkv_cli.devcluster.processes import Nodes, NodeSpec, Ports, plan
from raftkv_cli.polling import wait_until

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGSTOP")

TIMEOUT_SECONDS = 30.0


class Pretended(Members):
    """Nodes without processes: what is done to them is only noted. `n1` leads, and `restoring` nodes do not serve."""

    def __init__(self, count: int) -> None:
        super().__init__(Nodes(plan(Path("nowhere"), Ports.from_base(20_000, count))))
        self.restoring: set[str] = set()
        self.corrupted: set[str] = set()
        self.closed = set(self.names)
        """The nodes whose logs have a closed segment."""
        self.failing: set[str] = set()
        self.starting: set[str] = set()
        self.done: list[str] = []
        self.paused: set[str] = set()

    def check_exits(self) -> None:
        """No process ends by itself."""

    def start(self, name: str) -> None:
        self.down.discard(name)

    def kill(self, *names: str) -> None:
        self.done.append(f"kill {' '.join(names)}")
        self.down.update(names)

    def pause(self, name: str) -> None:
        self.done.append(f"pause {name}")
        self.paused.add(name)

    def resume(self, name: str) -> None:
        self.paused.discard(name)

    def take_descriptors(self, name):
        self.done.append(f"exhaust {name}")
        self.paused.add(name)
        return lambda: self.resume(name)

    pause_readers = take_descriptors

    def ask_to_stop(self, name: str) -> None:
        self.done.append(f"stop {name}")

    def has_stopped(self, name: str) -> bool:
        self.down.add(name)
        return True

    def lose_state(self, name: str) -> None:
        self.done.append(f"lose {name}")
        self.restoring.add(name)

    def fail_fsync(self, name: str) -> None:
        self.done.append(f"fail {name}")
        self.failing.add(name)

    def has_failed(self, name: str) -> bool:
        self.failing.discard(name)
        self.down.add(name)
        return True

    def can_corrupt(self, name: str) -> bool:
        return name in self.closed

    def corrupt(self, name: str, rng: random.Random) -> Flip | None:
        assert name in self.down
        self.done.append(f"corrupt {name}")
        self.corrupted.add(name)
        return Flip("wal/1.log", len(self.done), 7)

    def log_offset(self, name: str) -> int:
        assert name in self.down
        return 100 * len(self.done)

    def is_intact(self, name: str) -> bool:
        return self.serves(name) and name not in self.corrupted

    def status(self, name: str, timeout_s: float = 0.0) -> ClusterStatus | None:
        return None if name in self.starting else ClusterStatus("c", "n1", 1, [])

    def leader(self) -> str | None:
        return next(iter(self.up), None)

    def serves(self, name: str) -> bool:
        return name not in self.restoring and name not in self.down


class Disk(SmallDisk):
    """A disk that can be filled, as far as the nemesis can see."""

    full = False

    def fill(self, leave_bytes: int) -> None:
        self.full = True

    def release(self) -> None:
        self.full = False


class NemesisHarness:
    """A nemesis among five nodes that only pretend."""

    def __init__(self, links: Links) -> None:
        self.links = links
        self.members = Pretended(5)
        self.disk = Disk(Path("nowhere"))
        self.nemesis = Nemesis(self.members, links, self.disk, "n5")

    def act(self, kind: Kind, choice: int = 1) -> bool:
        """Do one thing, to be undone when it is healed."""
        return self.nemesis.act(Action(kind, choice, 3600.0, 0.0))


@pytest.fixture
def harness() -> Iterator[NemesisHarness]:
    """Links to where nobody listens."""
    with Links({f"n{number}": f"127.0.0.1:{number}" for number in range(1, 6)}) as links:
        yield NemesisHarness(links)


def test_the_seed_decides_the_actions() -> None:
    """The same seed draws the same actions, another one others."""
    first, again, other = (list(itertools.islice(draw(seed), 100)) for seed in (7, 7, 8))
    assert first == again
    assert first != other


def test_actions_are_bounded_and_of_every_kind() -> None:
    """Each kind is drawn before any is drawn twice, and nothing lasts longer than the bounds."""
    actions = list(itertools.islice(draw(3), 20 * len(Kind)))
    for start in range(0, len(actions), len(Kind)):
        assert {action.kind for action in actions[start : start + len(Kind)]} == set(Kind)
    assert all(HOLD_SECONDS[0] <= action.hold_s <= HOLD_SECONDS[1] for action in actions)
    assert all(PAUSE_SECONDS[0] <= action.pause_s <= PAUSE_SECONDS[1] for action in actions)


def test_only_the_kinds_that_are_possible_are_drawn() -> None:
    """What a machine does not allow is left out."""
    kinds = [Kind.DELAY, Kind.STALL]
    assert {action.kind for action in itertools.islice(draw(3, kinds), 50)} == set(kinds)


@pytest.mark.parametrize("kind", [kind for kind in Kind if kind is not Kind.TRANSFER])
def test_every_action_does_something_and_is_undone(harness: NemesisHarness, kind: Kind) -> None:
    """An action is counted, does something that shows, and `heal` leaves nothing of it."""
    assert harness.act(kind)
    assert harness.nemesis.counts == {kind: 1}
    reset_shows = kind is Kind.RESETS  # there is no connection here to be reset
    assert harness.links.impaired or harness.members.done or harness.disk.full or reset_shows
    harness.nemesis.heal()
    assert harness.links.impaired == []
    assert (harness.members.down, harness.members.paused, harness.members.failing, harness.disk.full) == (
        set(),
        set(),
        set(),
        False,
    )


@pytest.mark.parametrize("kind", [Kind.KILL_LEADER, Kind.PAUSE_LEADER, Kind.STOP_LEADER])
def test_leader_is_looked_up_when_the_action_runs(harness: NemesisHarness, kind: Kind) -> None:
    """An action against the leader hits the node that leads, one against a follower any other."""
    assert harness.act(kind)
    assert harness.members.done == [f"{kind.partition(' ')[0]} n1"]
    assert harness.act(Kind.KILL_FOLLOWER)
    assert harness.members.done[1].split()[1] != "n1"


def test_a_node_that_has_just_begun_may_be_asked_to_stop(harness: NemesisHarness) -> None:
    """SIGTERM waits until a process can handle it, so a node is no worse a victim while it starts."""
    harness.members.starting.add("n1")
    assert harness.act(Kind.STOP_LEADER)
    assert harness.members.done == ["stop n1"]


def test_an_isolated_leader_is_cut_off_from_all(harness: NemesisHarness) -> None:
    """Nothing passes between the leader and any other, in both directions; between the others everything does."""
    harness.act(Kind.ISOLATE_LEADER)
    assert {pair for pair in harness.links.pairs if "n1" in pair} == set(harness.links.impaired)


@pytest.mark.parametrize("choice", range(20))
def test_a_split_leaves_a_majority_and_a_bridge_joins_the_halves(harness: NemesisHarness, choice: int) -> None:
    """In a split some majority has all its links; with a bridge there is one node that reaches all, and others reach some."""
    harness.act(Kind.SPLIT, choice)
    free = set(harness.links.pairs) - set(harness.links.impaired)
    assert any(
        all(pair in free for pair in itertools.permutations(some, 2))
        for some in itertools.combinations(harness.members.names, 3)
    )
    harness.nemesis.heal()
    harness.act(Kind.BRIDGE, choice)
    free = set(harness.links.pairs) - set(harness.links.impaired)
    reach = {name: sum(pair[0] == name for pair in free) for name in harness.members.names}
    assert sorted(reach.values()) == [2, 2, 2, 2, 4]


@pytest.mark.long
def test_no_more_than_a_minority_is_without_its_state(harness: NemesisHarness) -> None:
    """Of five nodes a third one loses its state only after one of the two before it serves again."""
    for choice in range(50):
        harness.act(Kind.LOSE_STATE, choice)
        harness.nemesis.heal()
        assert len(harness.members.restoring) <= 2
    assert len(harness.members.restoring) == 2
    restored = harness.members.restoring.pop()
    before = set(harness.members.restoring)
    for choice in range(50):
        harness.act(Kind.LOSE_STATE, choice)
        harness.nemesis.heal()
    assert len(harness.members.restoring) == 2
    assert before < harness.members.restoring
    assert restored


def test_one_log_is_corrupt_at_a_time(harness: NemesisHarness) -> None:
    """The next corruption is skipped, with a reason, until the previous one is repaired."""
    assert harness.act(Kind.CORRUPT_LOG)
    harness.nemesis.heal()
    [name] = harness.members.corrupted
    for choice in range(50):
        assert not harness.act(Kind.CORRUPT_LOG, choice)
    harness.nemesis.run([Action(Kind.CORRUPT_LOG, 1, 0.0, 0.0)], 0.0)
    assert harness.nemesis.skipped == {f"corrupt log: the log of {name} had not been repaired yet": 1}
    harness.members.corrupted.clear()
    assert harness.act(Kind.CORRUPT_LOG)
    assert sum(map(len, harness.nemesis.corruptions.values())) == harness.nemesis.counts[Kind.CORRUPT_LOG] == 2
    assert harness.nemesis.corruptions[name][0] == InjectedCorruption(Flip("wal/1.log", 2, 7), 200)


@pytest.mark.sample(2)
@pytest.mark.long
@pytest.mark.parametrize("choice", range(6))
def test_lost_states_and_corrupt_logs_are_a_minority_together(harness: NemesisHarness, choice: int) -> None:
    """Of five nodes two may lack something: with one log corrupt, one other node may lose its state; with two states lost only a node of
    these may have its log corrupted."""
    first, then = (Kind.CORRUPT_LOG, Kind.LOSE_STATE) if choice % 2 else (Kind.LOSE_STATE, Kind.CORRUPT_LOG)
    for kind in (first, then):
        for each in range(50):
            harness.act(kind, choice + each)
            harness.nemesis.heal()
    assert len(harness.members.restoring | harness.members.corrupted) == 2
    assert len(harness.members.corrupted) == 1


def test_without_a_closed_segment_nothing_is_corrupted(harness: NemesisHarness) -> None:
    """The node that has one is found among all; when none has, no node is killed for it, and the report says why."""
    harness.members.closed = {"n4"}
    assert harness.act(Kind.CORRUPT_LOG)
    assert harness.members.done == ["kill n4", "corrupt n4"]
    harness.nemesis.heal()
    harness.members.corrupted.clear()
    harness.members.closed.clear()
    harness.nemesis.run([Action(Kind.CORRUPT_LOG, 1, 0.0, 0.0)], 0.0)
    assert harness.members.done == ["kill n4", "corrupt n4"]
    assert harness.nemesis.skipped == {"corrupt log: no eligible node had live entries in a closed segment": 1}
    assert harness.nemesis.no_target == {Kind.CORRUPT_LOG: 1}


def test_nobody_is_ended_on_a_full_disk(harness: NemesisHarness) -> None:
    """A node could not start there, so it is spared until there is room, and so are all by the death of all."""
    assert harness.act(Kind.FILL_DISK)
    assert not harness.act(Kind.FILL_DISK)
    assert not harness.act(Kind.KILL_ALL)
    for choice in range(30):
        harness.act(Kind.CORRUPT_LOG, choice)
        harness.act(Kind.FAIL_FSYNC, choice)
        harness.act(Kind.KILL_FOLLOWER, choice)
    assert "n5" not in harness.members.down | harness.members.failing | harness.members.corrupted


def test_an_fsync_that_nobody_made_has_not_failed(harness: NemesisHarness) -> None:
    """An action that came to nothing because the run was over is not counted as done."""
    assert harness.act(Kind.FAIL_FSYNC)
    harness.members.unharmed.update(harness.members.failing)
    harness.nemesis.heal()
    assert harness.nemesis.counts[Kind.FAIL_FSYNC] == 0
    assert harness.nemesis.no_target == {Kind.FAIL_FSYNC: 1}


def test_action_without_a_target_is_counted_separately(harness: NemesisHarness) -> None:
    """With all nodes down, an action on the leader is skipped. The wait for a leader ends with the run."""
    harness.act(Kind.KILL_ALL)
    harness.nemesis.run([Action(Kind.KILL_LEADER, 1, 0.0, 0.0)], 0.0)
    assert harness.nemesis.counts == {Kind.KILL_ALL: 1}
    assert harness.nemesis.no_target == {Kind.KILL_LEADER: 1}


class Program(NodeSpec, frozen=True, kw_only=True):
    """A process that is no node at all: some lines of Python."""

    code: str = ""

    def command(self, cluster: object) -> list[str]:
        return [sys.executable, "-c", self.code]


def started(directory: Path, code: str) -> Members:
    """A cluster of one process that runs `code`; its output is "ready" when it has got there."""
    [spec] = plan(directory, Ports.free(1))
    program = Program(
        name="n1", data_dir=spec.data_dir, client=spec.client, peer=spec.peer, admin=spec.admin, code=code
    )
    members = Members(Nodes([program]))
    members.start("n1")
    return members


def wait_until_ready(members: Members) -> None:
    """The process does what it shall from now on."""
    wait_until("the process", lambda: b"ready" in members.nodes.log_path("n1").read_bytes(), TIMEOUT_SECONDS)


ENDS = (
    "import signal, sys; signal.signal(signal.SIGTERM, lambda *_: sys.exit({})); "
    "from raftkv.server.process.signals import unblock_stop_signals; unblock_stop_signals(); "
)
WAITS = "import sys; print('ready', flush=True); sys.stdin.read()"


def test_a_process_that_ends_by_itself_is_found(tmp_path: Path) -> None:
    """An unrequested exit is reported once, whatever its exit code."""
    members = started(tmp_path, "")
    with members.nodes:
        pid = members.nodes.running["n1"].pid
        wait_until("the end of the process", lambda: "n1" not in members.up, TIMEOUT_SECONDS)
        members.check_exits()
    assert members.deaths == [f"n1 (pid {pid}) exited unexpectedly with exit code 0"]


def test_a_process_that_is_ended_is_no_death(tmp_path: Path) -> None:
    """A deliberate kill is not reported, even of a paused process."""
    members = started(tmp_path, WAITS)
    with members.nodes:
        members.pause("n1")
        assert members.up == []
        members.kill("n1")
        members.check_exits()
        members.resume("n1")
        members.start("n1")
        assert members.up == ["n1"]
    assert members.deaths == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "deaths"),
    [
        (ENDS.format(0) + WAITS, []),
        (ENDS.format(3) + WAITS, ["was asked to stop and ended with exit code 3"]),
    ],
)
def test_a_graceful_shutdown_must_exit_cleanly(tmp_path: Path, code: str, deaths: list[str]) -> None:
    """Exit code 0 is what is expected of a node that was asked to stop; any other is a finding."""
    members = started(tmp_path, code)
    with members.nodes:
        wait_until_ready(members)
        members.ask_to_stop("n1")
        assert members.up == []
        wait_until("the stop", lambda: members.has_stopped("n1"), TIMEOUT_SECONDS)
    assert [death.partition(") ")[2] for death in members.deaths] == deaths
    assert members.down == {"n1"}


def test_only_a_node_that_is_down_loses_its_state(tmp_path: Path) -> None:
    """The state store goes, the log stays, and a node that runs is not touched."""
    members = started(tmp_path, WAITS)
    for name in ("state", "log"):
        (tmp_path / "n1" / name).mkdir(parents=True)
    with members.nodes:
        with pytest.raises(ValueError, match="n1 is not down"):
            members.lose_state("n1")
        members.kill("n1")
        members.lose_state("n1")
    assert [path.name for path in (tmp_path / "n1").iterdir() if path.is_dir()] == ["log"]


def test_a_status_of_a_process_before_is_not_believed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What is remembered of an earlier process of a node says nothing of the one that runs."""
    members = started(tmp_path, WAITS)

    def write_result(pid: int) -> None:
        node = NodeStatus("n1", "leader", pid, None, None, None, None, None, None, None)
        monkeypatch.setattr("raftkv.admin.cluster.Admin.status", lambda *_, **__: ClusterStatus("c", "n1", 1, [node]))

    with members.nodes:
        pid = members.nodes.running["n1"].pid
        write_result(pid)
        assert members.leader() == "n1"
        write_result(pid + 1)
        assert members.leader() is None


FSYNCS = "import os, sys; file = open({path!r}, 'w'); print('ready', flush=True)\nwhile True:\n    {what}"
GOES_ON = "try: os.fsync(file.fileno())\n    except OSError: open({path!r} + '.failed', 'w')"


@pytest.fixture
def strace() -> None:
    """The test needs a machine on which fsyncs can be made to fail."""
    problem = fsync_fault.unsupported_reason()
    if problem is not None:
        pytest.skip(problem)


@pytest.mark.long
@pytest.mark.usefixtures("strace")
def test_a_process_that_ends_because_its_fsync_failed_is_no_death(tmp_path: Path) -> None:
    """Exit code 1 is the expected reaction to an injected EIO."""
    path = str(tmp_path / "file")
    members = started(tmp_path, FSYNCS.format(path=path, what="os.fsync(file.fileno())"))
    with members.nodes:
        wait_until_ready(members)
        members.fail_fsync("n1")
        assert members.up == []
        wait_until("the end", lambda: members.nodes.running["n1"].exit_code is not None, TIMEOUT_SECONDS)
        assert members.has_failed("n1")
    assert "Input/output error" in members.nodes.log_path("n1").read_text()
    assert (members.deaths, members.down) == ([], {"n1"})


@pytest.mark.long
@pytest.mark.usefixtures("strace")
def test_a_process_that_goes_on_after_a_failed_fsync_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What a node must never do is a finding, and the process is killed."""
    monkeypatch.setattr("raftkv_cli.chaos.nodes.STOP_SECONDS", 0.2)
    path = str(tmp_path / "file")
    members = started(tmp_path, FSYNCS.format(path=path, what=GOES_ON.format(path=path)))
    with members.nodes:
        wait_until_ready(members)
        members.fail_fsync("n1")
        wait_until("a failed fsync", (tmp_path / "file.failed").exists, TIMEOUT_SECONDS)
        wait_until("the verdict", lambda: members.has_failed("n1"), TIMEOUT_SECONDS)
        assert members.nodes.running["n1"].exit_code is not None
    [death] = members.deaths
    assert "kept running for 0.2 s after an fsync failed" in death


@pytest.mark.usefixtures("strace")
def test_a_process_that_syncs_nothing_goes_on(tmp_path: Path) -> None:
    """Nothing of it failed, so it is let go and is a victim as any other."""
    members = started(tmp_path, WAITS)
    with members.nodes:
        wait_until_ready(members)
        members.fail_fsync("n1")
        assert members.has_failed("n1")
        assert (members.up, members.deaths, members.unharmed) == (["n1"], [], {"n1"})


def test_a_machine_without_strace_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """What is missing is named, and nothing is tried."""
    monkeypatch.setattr("sys.platform", "linux")
    monkeypatch.setattr("shutil.which", lambda name: None)
    assert fsync_fault.unsupported_reason() == "injecting fsync failures needs strace, which is not installed"


@pytest.mark.skipif(sys.platform != "linux", reason="strace needs Linux")
@pytest.mark.parametrize(
    ("program", "reason"),
    [("exit 1", "ptrace is not permitted"), ("exec sleep 30", "did not make the fsync of a test process fail within")],
)
def test_a_slow_strace_is_not_reported_as_forbidden(tmp_path, monkeypatch, program, reason) -> None:
    (tmp_path / "strace").write_text(f"#!/bin/sh\n{program}\n")
    (tmp_path / "strace").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    if "sleep" in program:
        monkeypatch.setattr(fsync_fault, "ATTACH_SECONDS", 0.1)
    assert reason in fsync_fault.unsupported_reason()
