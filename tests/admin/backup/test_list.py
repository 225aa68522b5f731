"""`raftkv backup list`."""

import random
import shlex

import pytest

from raftkv.admin.backup.listing import list_backups
from raftkv.admin.backup.periods import restorable_periods
from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.history.protocol import Place, Time
from raftkv.errors import BackupError
from tests.admin.backup.commands import listed
from tests.backup.continuous.model import Cluster, heir_of
from tests.backup.restored_nodes import run
from tests.backup.samples import PASSPHRASE, backed_up, filled
from tests.kv.driver import empty_store
from tests.objects.conftest import node_at
from tests.waiting import wait_until


def entries(periods):
    return [(period.start.index, period.end.index) for period in periods]


def restored_index(bucket, at=None):
    try:
        return bucket.restored(at)[0]
    except BackupError:
        return None


@pytest.mark.long
@pytest.mark.sample(5)
@pytest.mark.parametrize("seed", range(100))
def test_exactly_the_listed_moments_can_be_restored(seed):
    choices, cluster = random.Random(seed), Cluster()
    bucket = cluster.bucket
    cluster.back_up()
    steps = [
        cluster.upload,
        cluster.write,
        cluster.purge,
        lambda: cluster.back_up(keep=3),
        lambda: bucket.lose(cluster.upload()),
    ]
    for step in choices.choices(steps, [8, 3, 1, 3, 1], k=15):
        cluster.write(100_000)
        step()
    listing = list_backups(bucket.root, None)
    [log] = listing.logs
    restorable = [index for index in range(1, cluster.state[0] + 1) if restored_index(bucket, Place(index))]
    assert [index for first, last in entries(log.periods) for index in range(first, last + 1)] == restorable
    assert (listing.restore[0].index if listing.restore else None) == restored_index(bucket)
    for period in log.periods:
        for mark in period.start, period.end:
            assert restored_index(bucket, Time(mark.time_ms)) == mark.index


def test_a_missing_segment_is_a_gap_until_the_next_full_backup():
    cluster = Cluster()
    cluster.back_up()
    cluster.bucket.lose(cluster.segments(4)[1])
    listing = list_backups(cluster.bucket.root, None)
    assert entries(listing.logs[0].gaps) == [(2, 5)]
    assert "--at 2" in listing.restore_error
    cluster.back_up()
    cluster.bucket.tear(cluster.segments(2)[1])
    listing = list_backups(cluster.bucket.root, None)
    assert entries(listing.logs[0].periods) == [(1, 2), (5, 6)]
    assert (listing.restore[0].index, len(listing.warnings)) == (6, 1)
    sizes = [len(data) for path, data in cluster.bucket.files.items() if path.count("/") == 3]
    assert (listing.logs[0].segments, listing.logs[0].segment_bytes) == (len(sizes), sum(sizes))


def test_a_damaged_manifest_that_may_be_the_newest_fails_the_restore():
    cluster = Cluster()
    for _ in range(2):
        cluster.back_up()
    files = cluster.bucket.files
    newest = max(path for path in files if path.endswith("manifest.json"))
    files[newest] = files[newest].replace(b"n1", b"n2")
    assert list_backups(cluster.bucket.root, None).restore_error
    assert restored_index(cluster.bucket) is None


def test_each_log_has_its_place_in_the_line_of_descent():
    first = Cluster()
    bucket = first.bucket
    first.back_up()
    kept, other = heir_of(first), heir_of(first)
    kept.back_up()
    other.back_up()
    assert [log.state for log in list_backups(bucket.root, None).logs] == ["continued", "forked", "forked"]
    Rollback(bucket.root, None, empty_store(), log=kept.log).commit(None, bucket.now_ms * 1000)
    logs = list_backups(bucket.root, None).logs
    assert [log.state for log in logs] == ["continued", "continued", "abandoned", "newest"]
    assert (logs[3].parent, logs[3].rolled_back_to_ms) == (kept.log, logs[1].periods[0].end.time_ms)


@pytest.mark.long
def test_an_encrypted_backup_is_listed_without_its_passphrase():
    cluster = Cluster(key=PASSPHRASE)
    cluster.back_up()
    cluster.segments(2)
    without, right, wrong = (list_backups(cluster.bucket.root, key) for key in (None, PASSPHRASE, PASSPHRASE * 2))
    assert (without.logs, without.restore) == (right.logs, right.restore)
    assert right.restore[0].index == 3
    assert "key is wrong" in wrong.restore_error


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
def test_without_a_continuous_backup_it_names_the_directory_to_restore(backups):
    with node_at(None, backup_to=backups):
        wait_until("a backup", lambda: [*backups.glob("*/manifest.json")])
    [newest] = shlex.split(run("list", backups).splitlines()[-1])
    assert newest in run("verify", backups, exit_code=1)
    run("verify", newest)


def test_a_rollback_counts_the_same_rows():
    cluster = Cluster()
    cluster.back_up()
    catalog, [log] = Catalog(cluster.bucket.root, None), list_backups(cluster.bucket.root, None).logs
    assert f" {log.backups[0].rows} rows" in catalog.described(catalog.logs[log.name])


def test_manual_backups_are_listed_singly_and_together(tmp_path):
    run("list", tmp_path, exit_code=1)
    for name in "monday", "tuesday/home", "interrupted", "x\x1b[2J":
        backed_up(tmp_path / name, filled().store)
    (tmp_path / "interrupted/manifest.json").unlink()
    listing = listed(tmp_path)
    assert [one["name"] for one in listing["other_backups"]] == ["monday", "tuesday/home", "x\x1b[2J"]
    assert len(listing["warnings"]) == 1
    assert "[2J" in run("list", tmp_path).replace("\x1b[2J", "")
    [single] = listed(tmp_path / "monday")["other_backups"]
    assert single["bytes"] == (tmp_path / "monday/data.bin").stat().st_size


@pytest.mark.long
@pytest.mark.parametrize("per_period", [1, pytest.param(600, marks=pytest.mark.exhaustive)])
def test_a_day_takes_fewer_than_300_requests_and_only_reads(s3, per_period):
    cluster, methods = Cluster(), []
    for period in range(144):
        if period % 6 == 0:
            cluster.back_up()
        for _ in range(per_period):
            cluster.purge()
            cluster.write(600_000 // per_period)
            cluster.upload()
    s3.objects = cluster.bucket.files
    s3.deny = lambda method, query: methods.append(method)
    listing = listed("s3://backups/bucket")
    assert listing["logs"][0]["pieces"] == 144 * per_period
    assert listing["restore"][0]["index"] == cluster.state[0]
    assert len(methods) < 300
    assert set(methods) <= {"GET", "HEAD"}


def test_a_period_never_ends_before_it_begins():
    cluster = Cluster()
    cluster.bucket.now_ms += 20_000
    cluster.back_up()
    cluster.write(-20_000)  # like the no-op of a run that only reads, it leaves the log's clock as it is
    cluster.upload()
    [period] = restorable_periods(Catalog(cluster.bucket.root, None).logs[cluster.log])
    assert period.start.index < period.end.index
    assert period.start.time_ms == period.end.time_ms
