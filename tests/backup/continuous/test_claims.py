"""The steps of a takeover, on a location in memory."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftkv.backup.continuous import catalog
from raftkv.backup.continuous.claims import check_claim, claim_above, list_claims, write_claim
from raftkv.backup.continuous.successor import find_successor
from raftkv.backup.full.archive import no_progress
from raftkv.backup.restore import takeover
from raftkv.backup.restore.automatic import find_newest
from raftkv.backup.restore.replay import header_of
from raftkv.backup.restore.takeover import Takeover
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError, Fenced
from tests.backup.continuous.model import Claimant
from tests.kv.driver import Driver, empty_store


def take_over(bucket, before_publishing=lambda: None, held=""):
    start = Takeover(bucket.root, None, "raftkv", Mock(), Mock(), held)

    def build():
        start.load(store := empty_store(), no_progress)
        before_publishing()
        start.publish(
            header_of(start.replay.ancestors, replace(start.source, cluster_id="ee" * 16)), store, no_progress
        )

    start.run(build)


def test_a_start_that_cannot_use_the_backup_fences_no_node():
    old = Claimant()
    old.bucket.corrupt(old.segments(2)[0])
    with pytest.raises(BackupError, match="damaged"):
        take_over(old.bucket)
    assert list_claims(old.bucket.root) == [old.claim]


def test_the_pause_does_not_include_the_retries_for_a_failing_file_of_an_earlier_run(monkeypatch):
    old = Claimant()
    old.segments(2)
    old.back_up()
    take_over(old.bucket)
    earlier = catalog.Catalog(old.bucket.root, None)
    failing = next(name for name, manifest in earlier.manifests.items() if manifest.source.cluster_id != "ee" * 16)
    find_manifest, attempts = catalog.find_manifest, []

    def fail(location):
        if str(location).endswith(failing):
            attempts.append(location)
            raise BackupError("InternalError") from OSError()
        return find_manifest(location)

    monkeypatch.setattr(catalog, "find_manifest", fail)
    before_fence = catalog.Catalog(old.bucket.root, None)
    assert catalog.Catalog(old.bucket.root, None, earlier=before_fence).unanswered == [failing]
    assert len(attempts) == 1


def test_a_start_that_is_replaced_as_it_publishes_fails():
    bucket = Claimant().bucket
    with pytest.raises(Fenced):
        take_over(bucket, lambda: Claimant(bucket))


def test_a_program_that_has_lost_its_claim_does_not_replace_its_successor():
    old = Claimant()
    new = Claimant(old.bucket)
    with pytest.raises(Fenced):
        take_over(old.bucket, held=old.claim)
    assert list_claims(old.bucket.root)[-1] == new.claim


def test_a_node_whose_claim_was_deleted_may_not_answer():
    old = Claimant()
    old.bucket.files.clear()
    with pytest.raises(BackupError, match="does not list"):
        check_claim(old.bucket.root, old.claim)


def test_a_late_segment_of_a_deleted_log_is_no_fork():
    old = Claimant()
    new = Claimant(old.bucket)
    for path in [path for path in old.bucket.files if old.log in path]:
        del old.bucket.files[path]
    old.segments(1)
    assert old.bucket.restored() == new.state


def test_the_recording_with_claims_is_restored():
    """Release 0.9.0 wrote it. The fenced instance uploaded a late segment. Never record it again."""
    root = locate(str(Path(__file__).parent / "format-1-claims"))
    replay, store = find_newest(root, None, "raftkv", pytest.fail), empty_store()
    replay.load(store)
    assert Driver(store).read("LRANGE runs 0 -1") == [b"first", b"second"]
    assert replay.log.claim() == list_claims(root)[-1]
    [ancestor] = replay.log.ancestors
    fenced = replay.catalog.logs[ancestor.log]
    assert fenced.has_grown_since(ancestor)
    assert fenced.read(fenced.newest()).claim == ancestor.fence < replay.log.claim()


def test_a_successor_without_a_segment_does_not_count():
    """Its full backup may yet fail its verification, or a third instance may have missed it."""
    old = Claimant()
    take_over(old.bucket)
    assert find_successor(old.bucket.root, old.claim, old.log, ()) is None


def test_a_successor_that_continues_another_log_says_nothing_about_the_writes():
    old = Claimant()
    Claimant(old.bucket)
    assert find_successor(old.bucket.root, old.claim, old.log, ()).restored is None


def test_a_fenced_start_waits_until_the_other_instance_serves(monkeypatch):
    old, later = Claimant(), []
    write_claim(old.bucket.root, claim_above(old.claim))
    monkeypatch.setattr(takeover, "time", Mock(monotonic=lambda: len(later)))
    monkeypatch.setattr(takeover, "polling", Mock(sleep=lambda _: later.append(Claimant(old.bucket))))
    Takeover(old.bucket.root, None, "raftkv", Mock(), Mock(), old.claim).wait_for_successor(5)
    assert len(later) == 1


def test_a_directory_is_not_continued_under_the_claim_of_an_unfinished_start():
    old = Claimant()
    assert takeover.may_continue(old.bucket.root, old.log, old.claim)
    take_over(old.bucket, held=old.claim)
    assert not takeover.may_continue(old.bucket.root, old.log, list_claims(old.bucket.root)[-1])
