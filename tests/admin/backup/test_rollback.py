"""The rules of `raftkv backup rollback`."""

from contextlib import ExitStack

import pytest

from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.header import log_name
from raftkv.backup.continuous.retention import prune_ancestors
from raftkv.backup.history.protocol import Place, Time
from raftkv.backup.restore.automatic import check_single_node, find_newest
from raftkv.backup.stores.location import no_warning
from raftkv.errors import BackupError
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, Member
from tests.admin.backup.commands import exported, listed, program
from tests.backup.continuous.model import Cluster, heir_of
from tests.backup.continuous.nodes import wait_for_backup
from tests.backup.restored_nodes import run
from tests.backup.samples import backed_up, filled
from tests.backup.stores import real_stores
from tests.kv.driver import Driver, empty_store


def running(cluster, writes=2):
    cluster.back_up()
    cluster.segments(writes)
    return cluster


def planned(bucket, at=None, log=None):
    return Rollback(bucket.root, None, empty_store(), at, log)


def roll_back(bucket, at=None, log=None):
    bucket.now_ms += 1000
    return planned(bucket, at, log).commit(None, bucket.now_ms * 1000 + 500)


def writes(bucket, at=None, log=None):
    """Return the number of writes in the state that a restore takes."""
    return int(Driver(bucket.replay(at, log=log)[1]).read("GET writes"))


def test_the_moments_before_a_rollback_stay_as_they_were():
    bucket = running(Cluster()).bucket
    bad = Time(bucket.now_ms)
    header = roll_back(bucket, Place(1))
    assert writes(bucket) == writes(bucket, Time(header.source.created_ms)) == 1
    assert writes(bucket, bad) == writes(bucket, Place(3)) == 3
    roll_back(bucket, Place(2))
    assert writes(bucket) == 2


def test_a_rollback_can_end_inside_an_entry():
    bucket = running(Cluster()).bucket
    roll_back(bucket, Place(3, 1))
    assert writes(bucket) == 2


def test_a_rollback_that_is_killed_has_happened_or_not():
    bucket, crashes = running(Cluster()).bucket, []

    def crash(path):
        data = bucket.files[path]
        crashes.extend(bucket.files | {path: data[:size]} for size in (0, len(data) // 2, len(data)))

    bucket.on_write = crash
    roll_back(bucket, Place(2))
    bucket.on_write = lambda path: None
    for bucket.files in crashes:
        assert writes(bucket) == (2 if bucket.files is crashes[-1] else 3)
        roll_back(bucket, Place(2))
        assert writes(bucket) == 2


def test_a_program_that_writes_on_makes_a_fork_that_can_be_settled_either_way():
    for keeps_rollback in True, False:
        cluster = running(Cluster())
        bucket, plan = cluster.bucket, planned(cluster.bucket, Place(2))
        cluster.segments(1)
        rolled = log_name(plan.commit(None, bucket.now_ms * 1000).source)
        assert cluster.fork()
        with pytest.raises(BackupError):
            roll_back(bucket)
        header = roll_back(bucket, log=rolled if keeps_rollback else cluster.log)
        prune_ancestors(Catalog(bucket.root, None), header, 1)
        assert writes(bucket) == (2 if keeps_rollback else 4)
        assert writes(bucket, log=cluster.log if keeps_rollback else rolled) == (4 if keeps_rollback else 2)


def test_an_upload_that_ends_after_the_rollback_makes_a_fork():
    cluster = running(Cluster())
    bucket, whole = cluster.bucket, dict(cluster.bucket.files)
    bucket.tear(cluster.branch.tip)
    roll_back(bucket, Place(1))
    assert writes(bucket) == 1
    bucket.files |= whole
    with pytest.raises(BackupError):
        writes(bucket)


def test_the_other_side_of_a_fork_is_kept_and_needs_its_name():
    first = running(Cluster())
    kept, other = running(heir_of(first)), running(heir_of(first), 5)
    bucket, time = first.bucket, Time(first.bucket.now_ms)
    header = roll_back(bucket, log=kept.log)
    assert writes(bucket) == writes(bucket, time) == 6
    prune_ancestors(Catalog(bucket.root, None), header, 1)
    assert writes(bucket, time, other.log) == 9


def test_a_moment_in_an_abandoned_log_needs_its_name():
    first = running(Cluster())
    second, bucket = running(heir_of(first)), first.bucket
    roll_back(bucket, log=first.log)
    for moment in Place(second.state[0]), Time(second.present.clock_ms), Time(second.present.clock_ms + 500):
        with pytest.raises(BackupError, match=f"--log {second.log}"):
            writes(bucket, moment)
        assert writes(bucket, moment, second.log) == 6
    assert writes(bucket, moment, first.log) == 3


def test_the_numbers_stay_above_those_of_another_log_with_a_fast_clock():
    kept = running(Cluster())
    bucket, now_ms = kept.bucket, kept.bucket.now_ms
    bucket.now_ms += 86_400_000
    other = running(heir_of(running(Cluster(bucket))))
    bucket.now_ms = now_ms
    assert roll_back(bucket, log=kept.log).source.index > other.state[0]


def test_the_plan_names_the_logs_that_lose_writes():
    first = running(Cluster())
    second = running(heir_of(first))
    third = running(heir_of(second))
    expected = {None: [], Place(3): [second.log, third.log], Place(2): [first.log, second.log, third.log]}
    assert {at: [log.name for log in planned(first.bucket, at).superseded()] for at in expected} == expected


def test_a_single_node_still_refuses_the_backup_of_a_larger_cluster():
    cluster = Cluster()
    members = Configuration((Member("n1", 1, "a:1"), Member("n2", 2, "b:1")), ("n1", "n2"))
    cluster.driver.machine.apply_empty(2, 1, encode_configuration(members))
    cluster.back_up(has_log=False)
    roll_back(cluster.bucket)
    with pytest.raises(BackupError, match="2 members"):
        check_single_node(find_newest(cluster.bucket.root, None, "raftkv", no_warning).source)


def test_a_single_backup_has_nothing_to_roll_back(tmp_path):
    assert "backup restore" in run("rollback", backed_up(tmp_path, filled().store), "--yes", exit_code=1)


def check_rollback_at(url):
    with program(url) as node:
        node.client.set("order", "tea")
        good = wait_for_backup(node)
        node.client.set("order", "garbage")
    run("rollback", url, "--at", good, "--yes")
    assert [log["state"] for log in listed(url)["logs"]] == ["continued", "newest"]
    assert exported(url) == {"order": "tea"}


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
def test_a_rollback_needs_no_right_to_delete(s3):
    s3.deny = lambda method, query: method == "DELETE" or "delete" in query
    check_rollback_at("s3://backups/app")


@pytest.mark.long
@pytest.mark.exhaustive
@pytest.mark.usefixtures("own_logging")
@pytest.mark.parametrize("server", [real_stores.seaweedfs, real_stores.openssh])
def test_a_backup_on_a_real_server_is_rolled_back(server, tmp_path_factory, monkeypatch):
    with ExitStack() as stack:
        check_rollback_at(server(tmp_path_factory.mktemp("store"), monkeypatch, stack).url)
