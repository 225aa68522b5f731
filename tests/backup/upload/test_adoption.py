"""A recovered or manually restored cluster continues its backup in the same location."""

from unittest import mock

import pytest

from raftkv.admin.backup.pruning import Pruning
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.full.retention import SUPERSEDED_GRACE_MS, name_of
from raftkv.errors import BackupError
from tests.backup.continuous.model import Cluster, Killed, assert_refused, created, heir_of, next_epoch_of, running


def logs_in(bucket):
    return {name for name, log in Catalog(bucket.root, None).logs.items() if not log.is_empty()}


def test_a_new_epoch_supersedes_the_writes_before_its_command():
    first = running(created())
    second = running(next_epoch_of(first, at=2))
    third = running(next_epoch_of(second))
    assert (first.bucket.restored(), third.fork()) == (third.state, "")
    assert first.bucket.restored(log=first.log) == first.state


def test_a_write_after_the_command_is_a_fork():
    first = running(created())
    second = next_epoch_of(first)
    first.segments(1)
    assert_refused(first, running(second))


def test_a_write_after_the_first_upload_is_a_fork_whatever_the_clocks_say():
    first = running(created())
    second = running(next_epoch_of(first, clock_ahead_ms=86_400_000))
    first.segments(1)
    second.branch = None  # a new leader opens the log again
    second.segments(1)
    assert_refused(first, second)


def test_two_new_epochs_that_both_write_are_a_fork():
    first = running(created())
    one, other = next_epoch_of(first), next_epoch_of(first)
    assert_refused(running(one), running(other))


def test_another_cluster_is_never_superseded():
    first = running(created())
    stranger = running(created(first.bucket, incarnation=2))
    assert_refused(stranger, running(next_epoch_of(first)))


def scheduled(cluster):
    cluster.back_up(has_log=False)
    return cluster


@pytest.mark.parametrize("start", [scheduled, running])
def test_an_epoch_with_only_scheduled_backups_continues_the_earlier_ones(start):
    first = start(created())
    third = scheduled(next_epoch_of(scheduled(next_epoch_of(first))))
    assert first.bucket.restored() == third.state
    running(third)
    assert (first.bucket.restored(), third.fork()) == (third.state, "")


@pytest.mark.parametrize("clock_ahead_ms", [0, 86_400_000])
def test_a_scheduled_backup_of_an_epoch_that_runs_on_is_a_fork(clock_ahead_ms):
    first = scheduled(created())
    second = scheduled(next_epoch_of(first, clock_ahead_ms=clock_ahead_ms))
    scheduled(first)
    with pytest.raises(BackupError, match=f"--log {second.log}"):
        first.bucket.restored()


def test_scheduled_backups_of_another_cluster_are_a_fork():
    first = scheduled(created())
    stranger = scheduled(created(first.bucket, incarnation=2))
    scheduled(next_epoch_of(first))
    with pytest.raises(BackupError, match=f"--log {stranger.log}"):
        first.bucket.restored()


def test_prune_deletes_superseded_scheduled_backups():
    last = scheduled(next_epoch_of(scheduled(created())))
    Pruning(last.bucket.root, None).commit()
    assert (len(last.bucket.root.names()), last.bucket.restored()) == (1, last.state)


@pytest.mark.parametrize("has_log", [True, False])
def test_superseded_backups_expire_seven_days_after_the_command(has_log):
    first = created()
    old = name_of(first.back_up(has_log=has_log))
    second, names = next_epoch_of(first), first.bucket.root.names
    first.bucket.now_ms = second.begun_ms + SUPERSEDED_GRACE_MS - 10
    second.back_up(keep=1, keep_in_line=1, has_log=has_log)
    assert old in names()
    first.bucket.now_ms += 10
    second.back_up(keep=2, keep_in_line=3, has_log=has_log)
    assert (old in names()) == has_log
    second.back_up(keep=1, keep_in_line=1, has_log=has_log)
    assert old not in names()


def test_a_later_automatic_restore_keeps_the_superseded_log_too():
    first = running(created())
    running(heir_of(running(next_epoch_of(first, at=2))), keep_in_line=1)
    assert first.bucket.restored(log=first.log) == first.state


def test_scheduled_backups_of_an_epoch_that_ran_on_never_expire():
    first = created()
    old = name_of(first.back_up(has_log=False))
    second = next_epoch_of(first)
    first.back_up(has_log=False)
    first.bucket.now_ms += SUPERSEDED_GRACE_MS
    second.back_up(keep=1, has_log=False)
    assert old in first.bucket.root.names()


def test_prune_deletes_the_superseded_logs():
    last = running(next_epoch_of(running(next_epoch_of(running(created())))))
    Pruning(last.bucket.root, None).commit()
    assert (len(last.bucket.root.names()), last.bucket.restored()) == (2, last.state)
    assert not Pruning(last.bucket.root, None).doomed


def test_prune_settles_a_fork_only_for_a_named_log():
    first = running(created())
    rival = running(Cluster(first.bucket))
    with pytest.raises(BackupError, match=f"--log {rival.log}"):
        Pruning(first.bucket.root, None)
    Pruning(first.bucket.root, None, rival.log).commit()
    assert (first.bucket.restored(), first.fork()) == (first.state, "")


def test_an_interrupted_prune_makes_no_older_backup_the_newest():
    first = scheduled(created())
    second = scheduled(next_epoch_of(first))
    second.write()
    scheduled(second)
    delete = type(first.bucket.root).delete

    def delete_and_die(directory, name):
        delete(directory, name)
        raise Killed

    with mock.patch.object(type(first.bucket.root), "delete", delete_and_die), pytest.raises(Killed):
        Pruning(first.bucket.root, None, second.log).commit()
    assert first.bucket.restored() == second.state


def test_prune_keeps_the_only_log():
    first = running(created())
    with pytest.raises(BackupError):
        Pruning(first.bucket.root, None, first.log).commit()
    assert first.bucket.restored() == first.state


def test_prune_deletes_nothing_if_the_rest_cannot_be_restored():
    first = running(created())
    second = running(next_epoch_of(first))
    first.bucket.corrupt(second.segments(2)[0])
    with pytest.raises(BackupError):
        Pruning(first.bucket.root, None).commit()
    assert logs_in(first.bucket) == {first.log, second.log}


def test_prune_keeps_a_log_that_has_grown_since_the_question():
    first = running(created())
    running(next_epoch_of(first))
    plan = Pruning(first.bucket.root, None)
    first.segments(1)
    with pytest.raises(BackupError):
        plan.commit()
    assert first.bucket.restored(log=first.log) == first.state


@pytest.mark.parametrize("deletions", range(10))
def test_an_interrupted_prune_leaves_the_newest_state_and_can_be_repeated(monkeypatch, deletions):
    last = running(next_epoch_of(running(next_epoch_of(running(created())))))
    bucket, left = last.bucket, iter(range(deletions))
    delete = type(bucket.root).delete

    def delete_or_die(directory, name):
        if next(left, None) is None:
            raise Killed
        delete(directory, name)

    monkeypatch.setattr(type(bucket.root), "delete", delete_or_die)
    with pytest.raises(Killed):
        Pruning(bucket.root, None).commit()
    monkeypatch.undo()
    assert bucket.restored() == last.state
    Pruning(bucket.root, None).commit()
    assert logs_in(bucket) == {last.log}
