"""The rules of the stored settings that need no running node."""

import pytest

from raftkv.backup.continuous.header import Header
from raftkv.backup.stores.location import LocalDirectory
from raftkv.backup.stores.moved import check_not_moved, record_move, why_moved
from raftkv.backup.stores.stored_location import resolve, stored_form
from raftkv.backup.upload.moving import check_vacant, leave
from raftkv.backup.upload.requests import Open, RecordMove, Session
from raftkv.codec.peer_messages import BackupSetup
from raftkv.errors import BackupError, InvalidSettings
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.cluster_settings import NO_SETTINGS, ClusterSettings
from raftkv.kv.restore import begin_restored_state
from raftkv.kv.state_machine import KvMachine
from raftkv.node.backup_agreement import judge
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration
from tests.backup.continuous.model import Cluster, created, next_epoch_of, running
from tests.kv.driver import START_MS, empty_store

STORED = ClusterSettings({"backup_keep": 3, "quota_bytes": 1 << 30}, "s3://a/b", b"fingerprint", ("s3://a/old",))
USUAL = BackupSetup((b"here",), b"key", is_continuous=True)
ELSEWHERE = BackupSetup((b"there",), b"key", is_continuous=True)
PLAIN = BackupSetup((b"here",), b"", is_continuous=True)
NONE = BackupSetup()


def machine_with(settings, version=9):
    store = empty_store()
    KvMachine(store).apply(1, 1, encode_batch(Batch(FORMAT_VERSION, version, START_MS, [], settings=settings)))
    return store


def test_settings_are_stored_from_version_9_on():
    assert [KvMachine(machine_with(STORED, version)).settings for version in (8, 9)] == [NO_SETTINGS, STORED]


def inherited(**options):
    store = machine_with(STORED)
    begin_restored_state(store, START_MS * 1_000, encode_configuration(Configuration()), **options)
    return KvMachine(store).settings


def test_only_a_restore_in_place_inherits_the_location():
    assert inherited(keeps_location=True) == STORED
    assert inherited() == ClusterSettings(STORED.numbers, "", b"fingerprint", dropped_backup_to="s3://a/b")
    assert inherited(new_cluster=True) == ClusterSettings({"quota_bytes": 1 << 30})


def verdict(own, *others, stored=NO_SETTINGS):
    found = judge("n0", own, {f"n{number}": one for number, one in enumerate((own, *others))}, stored)
    return "odd" if found.is_odd else "undecided" if found.problem else "fit"


def test_a_leader_that_differs_from_a_majority_is_odd():
    for own in ELSEWHERE, PLAIN, NONE, BackupSetup((b"here",), b"key"):
        assert (verdict(own, USUAL, USUAL), verdict(USUAL, own, USUAL)) == ("odd", "fit")


def test_a_leader_without_a_majority_on_either_side_confirms_nothing():
    assert verdict(USUAL, ELSEWHERE) == verdict(USUAL, ELSEWHERE, None) == verdict(USUAL, None, None) == "undecided"
    assert verdict(USUAL, USUAL, None) == verdict(USUAL) == verdict(NONE, None, None) == "fit"


def test_voters_without_backups_contradict_nothing():
    assert verdict(USUAL, NONE, NONE) == "fit"


def test_two_spellings_of_one_location_agree():
    assert verdict(BackupSetup((b"link", b"here"), b"key", is_continuous=True), USUAL, USUAL) == "fit"


def test_a_stored_value_overrides_the_majority():
    assert verdict(ELSEWHERE, USUAL, USUAL, stored=ClusterSettings(backup_to="s3://a")) == "fit"
    assert verdict(PLAIN, USUAL, USUAL, stored=ClusterSettings(backup_to="s3://a")) == "odd"
    assert verdict(USUAL, PLAIN, PLAIN, stored=ClusterSettings(key_fingerprint=b"x")) == "fit"
    assert verdict(BackupSetup(problem="it lacks the passphrase")) == "odd"


def test_a_stored_path_must_lie_in_the_nodes_own(tmp_path):
    own = tmp_path / "backups"
    own.mkdir()
    (own / "link").symlink_to(tmp_path)
    assert resolve(f"{own}/second", str(own)) == resolve(f"{own}/second", f"file://{own}") == f"{own}/second"
    for stored in f"{own}-2", f"{own}/../data", f"{own}/link/data", f"file://{tmp_path}", "backups", "memory://a":
        with pytest.raises(InvalidSettings):
            resolve(stored, str(own))
    with pytest.raises(InvalidSettings):
        resolve(str(own), None)


@pytest.mark.long
def test_only_plain_s3_and_sftp_urls_need_no_own_setting():
    assert resolve("s3://bucket/a", None) == "s3://bucket/a"
    assert resolve("memory://a/b", "memory://a/") == "memory://a/b"
    for stored in "memory://ab", "memory://a/../b", "s3://bucket::file:///etc", "memory://a/b::file:///etc":
        with pytest.raises(InvalidSettings):
            resolve(stored, "memory://a")


@pytest.mark.long
def test_a_login_is_not_stored_and_goes_only_to_its_own_server():
    own = "sftp://ann:secret@host/old?access=group"
    assert stored_form(own) == "sftp://host/old"
    assert resolve("sftp://host:22/new", own) == "sftp://ann:secret@host/new?access=group"
    for other in "sftp://other/new", "sftp://host:2222/new":
        assert resolve(other, own) == other


def test_a_moved_backup_is_restored_only_by_name():
    cluster = running(created())
    leave(cluster.bucket.root, None, cluster.source, "s3://new")
    with pytest.raises(BackupError, match="s3://new"):
        cluster.bucket.restored()
    assert cluster.bucket.restored(log=cluster.log) == cluster.state
    record_move(cluster.bucket.root, "raftkv", None)
    assert cluster.bucket.restored() == cluster.state


def test_a_move_stops_only_the_uploads_of_its_own_cluster():
    root = created().bucket.root
    for name in "one", "two":
        record_move(root, name, "s3://new")
    record_move(root, "two", None)
    check_not_moved(root, "two")
    with pytest.raises(BackupError):
        check_not_moved(root, "one")


def test_a_copy_that_moves_away_does_not_stop_the_original():
    original = running(created())
    stray = next_epoch_of(original)
    original.segments(1)
    for copy in running(stray), running(created(original.bucket, incarnation=2)):
        assert leave(original.bucket.root, None, copy.source, "s3://new")
    check_not_moved(original.bucket.root, "raftkv")


def test_an_old_location_with_only_an_earlier_epoch_is_marked_unless_that_has_written_on():
    original = running(created())
    root, recovered = original.bucket.root, next_epoch_of(original)
    assert not leave(root, None, recovered.source, "s3://new")
    assert "s3://new" in why_moved(root, "raftkv")
    record_move(root, "raftkv", None)
    original.segments(1)
    with pytest.raises(BackupError, match=original.log):
        leave(root, None, recovered.source, "s3://new")
    check_not_moved(root, "raftkv")


def test_a_missing_directory_needs_no_mark_unless_it_may_be_a_missing_mount(tmp_path):
    location, source = LocalDirectory(tmp_path / "missing"), created().source
    assert not leave(location, None, source, "s3://new")
    with pytest.raises(BackupError):
        leave(location, None, source, "s3://new", must_exist=True)


def test_a_mark_changes_without_the_right_to_delete(tmp_path, monkeypatch):
    def refuse(directory, name):
        raise PermissionError

    monkeypatch.setattr(LocalDirectory, "delete", refuse)
    root = LocalDirectory(tmp_path)
    for to in "s3://first", "s3://second", None, "s3://third":
        record_move(root, "raftkv", to)
        assert why_moved(root, "raftkv").rpartition(" ")[2] == (to or "")


def test_the_first_segments_in_a_new_location_are_not_taken_for_the_newest_state():
    cluster = created()
    session = Session("", None)
    session.connect = lambda: cluster.bucket.root
    session.call(opening := Open(Header(cluster.source), arrives_from="s3://old"))
    cluster.segments(1)
    with pytest.raises(BackupError, match="s3://old"):
        cluster.bucket.restored()
    session.call(RecordMove(cluster.source, None))
    session.call(opening)
    assert cluster.bucket.restored() == cluster.state


def test_a_move_remembers_every_location_that_it_has_left():
    first = NO_SETTINGS.moved_to("s3://first", "/own")
    assert first.moved_to("s3://second", "/own") == ClusterSettings({}, "s3://second", b"", ("/own", "s3://first"))
    assert first.moved_to("", "/own").moving_from == ("s3://first",)
    ended = ClusterSettings(backup_to="s3://first").moved_to("", "")
    assert ended.moved_to("s3://second", "").moving_from == ("s3://first",)
    assert NO_SETTINGS.moved_to("", "/own") == NO_SETTINGS


def test_a_backup_does_not_move_to_another_cluster_or_beside_encrypted_backups():
    cluster = running(Cluster(key=b"a passphrase of some length", origin={"incarnations": (1,)}))
    check_vacant(cluster.bucket.root, cluster.key, cluster.source)
    for key, source in (None, cluster.source), (cluster.key, created(incarnation=2).source):
        with pytest.raises(BackupError):
            check_vacant(cluster.bucket.root, key, source)
