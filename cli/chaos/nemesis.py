"""The nemesis, which chooses, injects and undoes the faults of a chaos run.

The seed determines each action's kind, its duration, the pause before the next one, and the random numbers that pick
its target. Which node leads and which nodes are up depends on the cluster at that moment, so two runs of one seed apply
the same kinds of fault to nodes in different states. Actions can overlap.

Invariants:
- Every action is undone after its duration, or at the latest by `Nemesis.heal`.
- At most a minority of the nodes lack their state store or a log entry. At that limit, one of them must recover before
  another node is damaged. At most one log is corrupt at a time.
- One member is removed or replaced at a time. It counts as damaged until it votes again.
- A node with an active process fault is not the target of another one, except when all nodes are killed.
- Every action is counted, including those that found no target; `skipped` gives the reason where one is known.

Each kind of action is a method of `Nemesis` that injects the fault and returns a function to undo it. `_acts` maps the
kinds to these methods.
"""

import enum
import itertools
import random
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv.client.direct import Unreachable
from raftkv.errors import ReplyError, StorageError
from raftkv.testing.fault_proxy import Impairment, Links, Pair
from raftkv_cli.chaos.checker import InjectedCorruption
from raftkv_cli.chaos.disk_full import SmallDisk
from raftkv_cli.chaos.membership import MemberChange, Removal, Replacement
from raftkv_cli.chaos.nodes import Members

POLL_SECONDS = 0.05
HEAL_SECONDS = 60.0
"""The time limit for `Nemesis.heal`."""
TARGET_SECONDS = 5.0
"""How long an action waits for a target, such as a leader during an election, before it is skipped."""
RESET_COUNT = 10
MAX_LEFT_BYTES = 4 << 20
FAULTS_PER_CHANGE = 4


class Kind(enum.StrEnum):
    """The kinds of fault."""

    KILL_LEADER = "kill leader"
    KILL_FOLLOWER = "kill follower"
    KILL_ALL = "kill all"
    PAUSE_LEADER = "pause leader"
    PAUSE_FOLLOWER = "pause follower"
    STOP_LEADER = "stop leader"
    STOP_FOLLOWER = "stop follower"
    ISOLATE_LEADER = "isolate leader"
    SPLIT = "split majority from minority"
    ONE_WAY = "one-way partition"
    BRIDGE = "bridge partition"
    DELAY = "delay"
    STALL = "stall"
    THROTTLE = "throttle"
    RESETS = "reset connections"
    TRANSFER = "transfer leadership"
    LOSE_STATE = "lose state"
    FILL_DISK = "fill disk"
    CORRUPT_LOG = "corrupt log"
    FAIL_FSYNC = "fail fsync"
    TAKE_DESCRIPTORS = "take file descriptors"
    PAUSE_READERS = "pause readers"


class Change(enum.StrEnum):
    """The kinds of membership change. They are not in `Kind`, which would change the faults of every seed."""

    REMOVE_AND_ADD = "remove and add member"
    WIPE_AND_REPLACE = "wipe and replace member"


Fault = Kind | Change


class Action(Struct, frozen=True):
    """One fault to inject. `choice` seeds the choice of target. It is undone after `hold_s`; the next follows after
    `pause_s`."""

    kind: Fault
    choice: int
    hold_s: float
    pause_s: float


HOLD_SECONDS = (0.3, 3.0)
PAUSE_SECONDS = (0.3, 2.5)


def draw(seed: int, kinds: Iterable[Kind] = Kind) -> Iterator[Action]:
    """Yield actions endlessly, in shuffled rounds that contain each kind once."""
    rng, kinds = random.Random(seed), list(kinds)
    while True:
        for kind in rng.sample(kinds, len(kinds)):
            yield Action(kind, rng.getrandbits(32), rng.uniform(*HOLD_SECONDS), rng.uniform(*PAUSE_SECONDS))


def with_changes(seed: int, actions: Iterable[Action]) -> Iterator[Action]:
    """Yield `actions`, with membership changes of alternating kinds between them, so that a short run has both."""
    rng = random.Random(f"changes {seed}")
    changes = itertools.cycle(rng.sample(list(Change), len(Change)))
    for number, action in enumerate(actions):
        yield action
        if number % FAULTS_PER_CHANGE == 0:
            yield Action(next(changes), rng.getrandbits(32), rng.uniform(*HOLD_SECONDS), rng.uniform(*PAUSE_SECONDS))


Undo = Callable[[], bool]
"""Undoes an action. It is polled until it returns True."""


def _at_once(*steps: Callable[[], None]) -> Undo:
    """Return an `Undo` that needs no polling."""

    def undo() -> bool:
        for step in steps:
            step()
        return True

    return undo


class Nemesis:
    """Injects faults into one cluster.

    Args:
        members: The nodes.
        links: The proxies between the nodes.
        disk: The small disk that can be filled, if it could be mounted.
        on_disk: The node whose data is on that disk.
        injected: Called after each fault has been injected.
    """

    def __init__(
        self,
        members: Members,
        links: Links,
        disk: SmallDisk,
        on_disk: str,
        injected: Callable[[Fault], None] = lambda _: None,
    ) -> None:
        self.counts: Counter[Fault] = Counter()
        self.no_target: Counter[Fault] = Counter()
        """The actions that found no target."""
        self.skipped: Counter[str] = Counter()
        """The reasons why actions found no target, where known."""
        self.corruptions: dict[str, list[InjectedCorruption]] = {}
        """The corruptions injected into each node's log, in order."""
        self._members = members
        self._links = links
        self._disk = disk
        self._on_disk = on_disk
        self._injected = injected
        self._full = False
        self._damaged: set[str] = set()
        """The nodes that lost data and may not have recovered it yet."""
        self._corrupt_node: str | None = None
        self._skip_reason: str | None = None
        """Why the latest action found no target."""
        self._undo: list[tuple[float, Undo]] = []
        leading, following = True, False
        self._acts: dict[Fault, Callable[[random.Random], Undo | None]] = {
            Kind.KILL_LEADER: lambda rng: self._kill(rng, leading),
            Kind.KILL_FOLLOWER: lambda rng: self._kill(rng, following),
            Kind.KILL_ALL: self._kill_all,
            Kind.PAUSE_LEADER: lambda rng: self._pause(rng, leading),
            Kind.PAUSE_FOLLOWER: lambda rng: self._pause(rng, following),
            Kind.STOP_LEADER: lambda rng: self._stop(rng, leading),
            Kind.STOP_FOLLOWER: lambda rng: self._stop(rng, following),
            Kind.ISOLATE_LEADER: self._isolate_leader,
            Kind.SPLIT: self._split,
            Kind.ONE_WAY: self._one_way,
            Kind.BRIDGE: self._bridge,
            Kind.DELAY: lambda rng: self._impair(Impairment(delay_s=rng.uniform(0.01, 0.4)), self._some_pairs(rng)),
            Kind.STALL: lambda rng: self._impair(Impairment(stall=True), self._one_link(rng)),
            Kind.THROTTLE: lambda rng: self._impair(
                Impairment(bytes_per_second=rng.randint(2_000, 100_000)), self._some_pairs(rng)
            ),
            Kind.RESETS: self._resets,
            Kind.TRANSFER: self._transfer,
            Kind.LOSE_STATE: self._lose_state,
            Kind.FILL_DISK: self._fill_disk,
            Kind.CORRUPT_LOG: self._corrupt,
            Kind.FAIL_FSYNC: self._fail_fsync,
            Kind.TAKE_DESCRIPTORS: self._take_descriptors,
            Kind.PAUSE_READERS: self._pause_readers,
            Change.REMOVE_AND_ADD: lambda rng: self._change(rng, Removal),
            Change.WIPE_AND_REPLACE: lambda rng: self._change(rng, Replacement),
        }

    # Running.

    def run(self, actions: Iterable[Action], seconds: float, must_wait: Callable[[], bool] = lambda: False) -> None:
        """Perform `actions` until they run out or `seconds` have passed. Call `heal` afterwards to undo the active
        ones. While `must_wait` returns True, faults are undone but none is added."""
        end = time.monotonic() + seconds
        for action in actions:
            while must_wait():
                if time.monotonic() >= end:
                    return
                self._wait(time.monotonic() + POLL_SECONDS)
            deadline = min(time.monotonic() + TARGET_SECONDS, end)
            while not (done := self.act(action)) and time.monotonic() < deadline:
                self._wait(time.monotonic() + POLL_SECONDS)
            if not done:
                self.no_target[action.kind] += 1
                if self._skip_reason is not None:
                    self.skipped[f"{action.kind}: {self._skip_reason}"] += 1
            self._wait(min(time.monotonic() + action.pause_s, end))
            if time.monotonic() >= end:
                return
        while self._undo and time.monotonic() < end:
            self._wait(time.monotonic() + POLL_SECONDS)

    def act(self, action: Action) -> bool:
        """Inject one fault, which `run` or `heal` undoes later. Return False if it has no target right now."""
        self._skip_reason = None
        undo = self._acts[action.kind](random.Random(action.choice))
        if undo is not None:
            self.counts[action.kind] += 1
            self._injected(action.kind)
            self._undo.append((time.monotonic() + action.hold_s, undo))
        return undo is not None

    def heal(self) -> None:
        """Undo all active faults and start all nodes."""
        deadline = time.monotonic() + HEAL_SECONDS
        self._undo = [(0.0, undo) for _, undo in self._undo]
        while self._undo and time.monotonic() < deadline:
            self._wait(time.monotonic() + POLL_SECONDS)
        for name in self._members.names:
            self._members.start(name)

    def _wait(self, until: float) -> None:
        """Until the time `until`, undo the faults that are due and watch for unexpected exits."""
        while True:
            now = time.monotonic()
            due = [each for each in self._undo if each[0] <= now]
            self._undo = [each for each in self._undo if each[0] > now]
            self._undo += [(when, undo) for when, undo in due if not undo()]
            self._members.check_exits()
            if now >= until:
                return
            time.sleep(min(POLL_SECONDS, until - now))

    # Choosing targets.

    def _target(self, rng: random.Random, leading: bool) -> str | None:
        leader = self._members.leader()
        if leader is None:
            return None
        candidates = [name for name in self._members.up if (name == leader) is leading and not self._spared(name)]
        return rng.choice(candidates) if candidates else None

    def _spared(self, name: str) -> bool:
        """Return whether `name` must stay running because its disk is full, on which it could not restart."""
        return self._full and name == self._on_disk

    def _some_pairs(self, rng: random.Random) -> list[Pair]:
        return rng.sample(self._links.pairs, rng.randint(1, len(self._links.pairs)))

    def _one_link(self, rng: random.Random) -> list[Pair]:
        one, other = rng.choice(self._links.pairs)
        return [(one, other)] if rng.random() < 0.5 else [(one, other), (other, one)]

    def _between(self, some: Iterable[str], others: Iterable[str]) -> list[Pair]:
        return [pair for one, other in itertools.product(some, list(others)) for pair in ((one, other), (other, one))]

    # Processes.

    def _kill(self, rng: random.Random, leading: bool) -> Undo | None:
        name = self._target(rng, leading)
        if name is None:
            return None
        self._members.kill(name)
        return lambda: self._start(name)

    def _kill_all(self, rng: random.Random) -> Undo | None:
        if self._full:
            return None
        names = [name for name in self._members.names if name not in self._members.down]
        self._members.kill(*names)
        return lambda: self._start(*names)

    def _start(self, *names: str) -> bool:
        for name in names:
            self._members.start(name)
        return True

    def _pause(self, rng: random.Random, leading: bool) -> Undo | None:
        name = self._target(rng, leading)
        if name is None:
            return None
        self._members.pause(name)

        return _at_once(lambda: self._members.resume(name))

    def _stop(self, rng: random.Random, leading: bool) -> Undo | None:
        name = self._target(rng, leading)
        if name is None:
            return None
        self._members.ask_to_stop(name)
        return lambda: self._members.has_stopped(name) and self._start(name)

    def _transfer(self, rng: random.Random) -> Undo | None:
        leader = self._members.leader()
        if leader is None:
            return None
        to = rng.choice([[], *([name] for name in self._members.names if name != leader)])
        try:
            Admin(self._members.nodes.spec(leader).client).ask("RAFTKV.TRANSFER", *to, timeout_s=1.0)
        except (
            ReplyError,
            Unreachable,
        ):  # the node is no longer the leader, or no other node can take over
            return None
        return lambda: True

    # Links.

    def _impair(self, impairment: Impairment, pairs: list[Pair]) -> Undo:
        self._links.impose(impairment, pairs)

        return _at_once(lambda: self._links.lift(impairment))

    def _isolate_leader(self, rng: random.Random) -> Undo | None:
        leader = self._members.leader()
        if leader is None:
            return None
        others = [name for name in self._members.names if name != leader]
        return self._impair(Impairment(cut=True), self._between([leader], others))

    def _split(self, rng: random.Random) -> Undo:
        names = rng.sample(self._members.names, len(self._members.names))
        size = rng.randint(1, max(1, (len(names) - 1) // 2))
        return self._impair(Impairment(cut=True), self._between(names[:size], names[size:]))

    def _one_way(self, rng: random.Random) -> Undo:
        name, deaf = rng.choice(self._members.names), rng.random() < 0.5
        return self._impair(Impairment(cut=True), [pair for pair in self._links.pairs if pair[deaf] == name])

    def _bridge(self, rng: random.Random) -> Undo:
        _, *others = rng.sample(self._members.names, len(self._members.names))
        half = len(others) // 2
        return self._impair(Impairment(cut=True), self._between(others[:half], others[half:]))

    def _resets(self, rng: random.Random) -> Undo:
        pairs, left = self._some_pairs(rng), RESET_COUNT

        def reset() -> bool:
            nonlocal left
            self._links.reset(pairs)
            left -= 1
            return left <= 0

        reset()
        return reset

    # Disks.

    def _may_lose(self) -> list[str]:
        """Return the nodes that can lose data now without exceeding a minority of damaged nodes."""
        members = self._members
        self._damaged = {name for name in self._damaged if not members.is_intact(name)}
        if self._corrupt_node not in self._damaged:
            self._corrupt_node = None
        names = [name for name in members.up if not self._spared(name)]
        if len(self._damaged) >= (len(members.names) - 1) // 2:
            names = [name for name in names if name in self._damaged]
        return names

    def _lose_state(self, rng: random.Random) -> Undo | None:
        names = self._may_lose()
        if not names:
            return None
        name = rng.choice(names)
        self._members.kill(name)
        self._members.lose_state(name)
        self._damaged.add(name)
        return lambda: self._start(name)

    def _corrupt(self, rng: random.Random) -> Undo | None:
        members = self._members
        may_lose = self._may_lose()
        if self._corrupt_node is not None:
            self._skip_reason = f"the log of {self._corrupt_node} had not been repaired yet"
            return None
        names = [name for name in may_lose if members.can_corrupt(name)]
        if not names:
            what = (
                "no eligible node had live entries in a closed segment"
                if may_lose
                else "too many nodes had already lost data"
            )
            self._skip_reason = what
            return None
        name = rng.choice(names)
        members.kill(name)
        try:
            flip = members.corrupt(name, rng)
        except StorageError as error:
            flip, self._skip_reason = None, f"the log of {name} could not be read: {error}"
        else:
            self._skip_reason = f"the log of {name} was compacted before it could be corrupted"
        if flip is None:
            members.start(name)
            return None
        self._damaged.add(name)
        self._corrupt_node = name
        self.corruptions.setdefault(name, []).append(InjectedCorruption(flip, members.log_offset(name)))
        return lambda: self._start(name)

    def _fail_fsync(self, rng: random.Random) -> Undo | None:
        names = [name for name in self._members.up if not self._spared(name) and self._members.serves(name)]
        if not names:
            return None
        name = rng.choice(names)
        self._members.fail_fsync(name)

        def end() -> bool:
            if not self._members.has_failed(name):
                return False
            if name in self._members.unharmed:
                self.counts[Kind.FAIL_FSYNC] -= 1
                self.no_target[Kind.FAIL_FSYNC] += 1
                self.skipped[f"{Kind.FAIL_FSYNC}: {name} made no fsync call during the fault"] += 1
            return self._start(name)

        return end

    def _fill_disk(self, rng: random.Random) -> Undo | None:
        members, name = self._members, self._on_disk
        if self._full or self._disk.problem is not None or name not in members.up or not members.serves(name):
            return None
        self._disk.fill(rng.randint(0, MAX_LEFT_BYTES))
        self._full = True

        def release() -> bool:
            self._disk.release()
            self._full = False
            return True

        return release

    # Resources.

    def _take_descriptors(self, rng: random.Random) -> Undo | None:
        members = self._members
        if not (names := [name for name in members.up if members.serves(name)]):
            return None
        name = rng.choice(names)
        give_back = members.take_descriptors(name)
        members.without_descriptors.add(name)
        return _at_once(give_back, lambda: members.without_descriptors.discard(name))

    def _pause_readers(self, rng: random.Random) -> Undo | None:
        if not (names := self._members.up):
            return None
        try:
            return _at_once(self._members.pause_readers(rng.choice(names)))
        except OSError:  # the node is starting
            return None

    # Membership.

    def _change(self, rng: random.Random, kind: Callable[[Members, str], MemberChange]) -> Undo | None:
        names = [name for name in self._may_lose() if name not in self._damaged]
        if self._members.changing or not names:
            self._skip_reason = "other nodes had not recovered yet"
            return None
        change = kind(self._members, rng.choice(names))
        if not change.begin():
            return None
        self._damaged.add(change.name)
        return change.advance
