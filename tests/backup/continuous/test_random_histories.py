"""Random failovers, torn uploads, purges, leaders without a log, and directories that are put back."""

import random
import re
from contextlib import suppress
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from raftkv.backup.continuous import log_segments
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.history.protocol import Place, Time
from raftkv.backup.upload import entries
from raftkv.errors import BackupError
from tests.backup.continuous.model import Cluster, Killed


class History:
    """Each public method is one event."""

    def __init__(self, rng):
        self.rng, self.cluster, self.deposed = rng, Cluster(), []
        self.bucket = self.cluster.bucket
        self.states = {self.bucket.now_ms: self.cluster.state}
        self.keep = rng.choice([1, 2, 24])

    def write(self):
        for _ in range(self.rng.randint(1, 3)):
            self.cluster.write(self.rng.choice([2, 1000, 400_000]))
            self.states[self.bucket.now_ms] = self.cluster.state

    def upload(self):
        self.write()
        self.cluster.upload()

    def fail_over(self):
        self.write()
        if self.cluster.branch is not None:
            self.deposed.append((self.cluster.branch, self.cluster.entries()))
        self.cluster.branch = None

    def upload_late(self):
        if self.deposed:
            branch, known = self.deposed.pop()
            branch.extend(known)

    def fail_upload(self):
        def fail(path):
            data = self.bucket.files[path]
            self.bucket.files[path] = data[: self.rng.choice([0, len(data) // 2, len(data)])]
            raise self.rng.choice([Killed, OSError])

        with patch.object(self.bucket, "on_write", fail), suppress(Killed, BackupError):
            self.upload()

    def crash(self):
        """The history then copies entries from the WAL, without their digests."""
        self.cluster.records[-3:] = [replace(record, digest=b"") for record in self.cluster.records[-3:]]
        self.cluster.branch = None

    def purge(self):
        self.cluster.purge()

    def back_up(self):
        self.cluster.back_up(self.keep)

    def lead_without_a_log(self):
        self.fail_over()
        self.cluster.back_up(self.keep, has_log=False)
        assert self.bucket.restored() == self.cluster.state

    def put_back(self):
        self.cluster.put_back(self.rng.randint(1, self.cluster.state[0]))
        self.bucket.now_ms += 120_000
        self.deposed.clear()
        self.states.clear()
        self.write()

    def catch_up(self):
        """Once the leader reports no lag, a restore reaches its state."""
        self.cluster.upload()
        if self.cluster.audit().gap:
            self.back_up()
        self.upload_late()
        assert self.bucket.restored() == self.cluster.state

    def restore_a_moment(self):
        """The result is exact, or an error."""
        self.catch_up()
        time_ms, state = self.rng.choice([*self.states.items()])
        with suppress(BackupError):
            assert self.bucket.restored(Time(time_ms + self.rng.randrange(2))) == state

    def damage_a_segment(self):
        """The restore is still complete, or warns, or fails with a position that can be restored."""
        self.catch_up()
        newest, *older = Catalog(self.bucket.root, None).log(self.cluster.log).newest_first()
        segment, warnings = self.rng.choice([newest, *older[:6]]), []
        damages = [self.bucket.tear, self.bucket.corrupt] + [self.bucket.lose] * (segment.order < newest.order)
        with patch.dict(self.bucket.files):
            if self.bucket.files[self.bucket.path_of(segment)]:
                self.rng.choice(damages)(segment)
            try:
                assert self.bucket.restored(warnings=warnings) == self.cluster.state or warnings
            except BackupError as error:
                for index in map(int, re.findall(r"--at (\d+)", str(error))):
                    assert self.bucket.restored(Place(index))[0] == index


EVENTS = [event for name, event in vars(History).items() if not name.startswith("_")] + [History.upload] * 4


def run_history(seed):
    rng = random.Random(seed)
    with (
        patch.object(entries, "LOG_SEGMENT_BYTES", rng.choice([1, 300, 1 << 20])),
        patch.object(log_segments.secrets, "token_hex", lambda size: rng.randbytes(size).hex()),
    ):
        history = History(rng)
        for _ in range(40):
            rng.choice(EVENTS)(history)
        history.catch_up()


@pytest.mark.long
@pytest.mark.sample(30)
@pytest.mark.parametrize("seed", range(300))
def test_a_restore_reaches_what_the_leader_reports_as_backed_up(seed):
    run_history(seed)
