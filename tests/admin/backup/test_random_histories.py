"""Through splits, restores and rollbacks, every command takes the state that the cluster had at the wanted moment."""

import random
from typing import NamedTuple

import pytest

from raftkv.admin.backup.listing import list_backups
from raftkv.backup.history.protocol import Time
from raftkv.errors import BackupError
from raftkv.support.slots import HOME
from tests.admin.backup.histories import History, stores_in_memory


class Past(NamedTuple):
    """A moment at which all `values` were backed up. `line` has the logs of the home group up to then."""

    time: Time
    values: dict
    logs: dict
    line: tuple
    is_sharded: bool


class RandomHistory(History):
    def __init__(self, seed):
        super().__init__()
        self.rng, self.line, self.pasts = random.Random(seed), (), []
        self.write()
        self.remember()

    def remember(self):
        home, logs = self.groups[HOME], {name: one.log for name, one in self.groups.items()}
        self.line += (home.log,)
        self.pasts.append(Past(Time(self.bucket.now_ms), self.values(), logs, self.line, bool(home.shards)))

    def reachable(self):
        return [past for past in self.pasts if past.logs[HOME] in self.line]

    def any_group(self):
        return self.rng.choice(sorted(self.groups))

    def back_up(self):
        self.groups[self.any_group()].back_up()

    def add_group(self):
        if len(self.groups) < 4:
            self.split(self.any_group(), self.rng.choice([2, 3]))

    def lose_all_in_a_split(self):
        self.add_group()
        self.check_newest()
        self.restore_all(None, self.values())

    def go_back(self):
        past = self.rng.choice(self.reachable())
        self.restore_all(past.time, past.values)

    def restore_all(self, at, expected):
        self.restore(at)
        assert self.values() == expected

    def restore_one_group(self):
        """A group returns to before its last split. The child either serves on, or is lost for good."""
        splits = self.groups[HOME].shards.splits if self.groups[HOME].shards else ()
        if (last := max(splits, key=lambda split: split.clock_ms, default=None)) is None:
            return
        others = self.groups.keys() - {last.child}
        if pasts := [past for past in self.reachable() if past.logs.keys() == others]:
            self.restore_group(self.groups[last.parent].log, self.rng.choice(pasts).time)
            lost = self.rng.choice([[], [last.child]])
            self.groups = {name: one for name, one in self.groups.items() if name not in lost}
            self.resume(lost)

    def roll_back_or_undo(self):
        past = self.rng.choice(self.pasts)
        log = None if past in self.reachable() and self.rng.random() < 0.5 else past.logs[HOME]
        if past.is_sharded or self.groups[HOME].shards:
            with pytest.raises(BackupError):
                self.roll_back(past.time, log)
            return
        self.roll_back(past.time, log)
        self.line = past.line if log else self.line
        assert self.values() == past.values

    def check_newest(self):
        assert self.exported() == self.values()
        listing, running = list_backups(self.bucket.root, None), {one.log for one in self.groups.values()}
        assert {one.log for one in listing.restore} == running
        assert {log.name for log in listing.logs if log.state == "newest"} == running
        assert not self.groups[self.any_group()].fork()

    def check_past(self, past):
        if past in self.reachable():
            assert self.exported(past.time) == past.values
            return
        with pytest.raises(BackupError, match=f"give --log {past.logs[HOME]}"):
            self.exported(past.time)
        parts = [self.exported(past.time, log) for log in past.logs.values()]
        assert {key: value for part in parts for key, value in part.items()} == past.values


@stores_in_memory()
def run_history(seed):
    run = RandomHistory(seed)
    weights = {
        run.back_up: 2,
        run.add_group: run.rng.choice([1, 4]),
        run.lose_all_in_a_split: 1,
        run.go_back: 4,
        run.restore_one_group: 2,
        run.roll_back_or_undo: run.rng.choice([1, 6]),
    }
    for step in run.rng.choices([*weights], [*weights.values()], k=10):
        step()
        run.write()
        run.remember()
        run.check_newest()
    for past in run.pasts:
        run.check_past(past)


@pytest.mark.long
@pytest.mark.sample(5)
@pytest.mark.parametrize("seed", range(200))
def test_every_moment_has_the_state_that_the_cluster_had(seed):
    run_history(seed)
