"""Which entries count as backed up, in each order of uploads, audits, full backups and losses."""

from raftkv.backup.continuous.log_segments import ROOT, LogSegment
from raftkv.backup.upload.position import BackupPosition

FIRST, SECOND = LogSegment(1, 10, 20, "first", ROOT), LogSegment(2, 20, 30, "second", "first")


def audited():
    position = BackupPosition()
    position.uploaded(FIRST, 1)
    assert position.index == 0
    position.audited(position.mark, "", "base")
    return position


def test_only_segments_that_continue_an_audited_one_count():
    position = audited()
    position.uploaded(SECOND, 1)
    position.uploaded(LogSegment(3, 40, 40, "after a gap", ROOT), 1)
    assert position.index == 30


def test_an_audit_that_finds_a_gap_takes_everything_back():
    position = audited()
    assert position.audited(position.mark, "a segment is missing", "")
    position.uploaded(SECOND, 1)
    assert position.index == 0


def test_results_from_before_a_loss_are_discarded():
    position = audited()
    began = position.backup_begun("backup")
    position.files_lost()
    position.audited(began, "", "base")
    position.backup_made(began, "backup", 25)
    position.uploaded(SECOND, 1)
    assert position.index == 0


def test_a_full_backup_counts_only_once_it_is_verified():
    position = BackupPosition()
    position.uploaded(FIRST, 1)
    began = position.backup_begun("backup")
    position.uploaded(SECOND, 1)
    position.audited(position.mark, "", "backup")
    assert position.index == 0
    position.backup_made(began, "backup", 25)
    assert position.index == 30


def test_nothing_counts_and_no_full_backup_is_needed_until_a_listing_shows_the_log():
    position = audited()
    position.listing_checked(shows_log=False)
    position.uploaded(SECOND, 1)
    position.backup_made(position.backup_begun("backup"), "backup", 25)
    position.audited(position.mark, "a segment is missing", "")
    assert (position.index, position.gap) == (0, "")
    position.listing_checked(shows_log=True)
    position.audited(position.mark, "", "backup")
    assert position.index == 30
