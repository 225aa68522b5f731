"""Another instance acts between two steps of a takeover, a rollback or retention."""

from unittest.mock import Mock

from msgspec.structs import replace

from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.claims import claim_above, list_claims, write_claim
from raftkv.backup.continuous.header import Header
from raftkv.backup.continuous.retention import prune_ancestors
from raftkv.backup.full.archive import no_progress
from raftkv.backup.restore.takeover import Takeover
from tests.backup.continuous.model import Cluster
from tests.kv.driver import Driver, empty_store


class Instance(Cluster):
    """It has written its claim, and uploaded nothing yet."""

    def __init__(self, bucket=None):
        super().__init__(bucket)
        self.claim = claim_above(max(list_claims(self.bucket.root), default=""))
        write_claim(self.bucket.root, self.claim)

    @property
    def source(self):
        return replace(super().source, claim=self.claim)


def test_retention_deletes_a_lower_claims_log_and_keeps_a_higher_ones():
    bucket = (earlier := Instance()).bucket
    pruning, later = Instance(bucket), Instance(bucket)
    for instance in (earlier, pruning, later):
        instance.back_up()
        instance.segments(1)
    prune_ancestors(Catalog(bucket.root, None), Header(pruning.source, ()), keep=24)
    assert Catalog(bucket.root, None).logs.keys() == {pruning.log, later.log}, "wrong logs are left"
    assert bucket.restored() == later.state


def test_a_start_finds_a_first_upload_that_arrives_just_before_its_claim():
    old, store = Instance(), empty_store()
    start = Takeover(old.bucket.root, None, "raftkv", Mock(), Mock(note_claim=lambda claim: old.segments(1)))
    assert start.run(lambda: start.load(store, no_progress)), "it starts empty"
    assert Driver(store).read("GET writes") == b"2"


def test_a_rollback_to_the_end_of_a_log_keeps_the_writes_before_its_claim():
    bucket = (running := Instance()).bucket
    running.segments(1)
    rollback = Rollback(bucket.root, None, empty_store())
    running.segments(1)
    rollback.commit(None, (bucket.now_ms + 1000) * 1000)
    assert Driver(bucket.replay()[1]).read("GET writes") == b"3", "a write is lost"
