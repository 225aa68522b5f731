"""Scheduled backups to a URL, which a node's process leaves to a child process."""

import signal
import sys
import threading
from contextlib import closing
from pathlib import Path

import pytest
import redis

from raftkv.backup.full.archive import Backup
from raftkv.backup.full.child import ChildBackupSet, Destination
from raftkv.backup.full.retention import name_of
from raftkv.backup.stores.location import locate
from raftkv.codec.origin import UNKNOWN_ORIGIN
from raftkv.errors import BackupError, Unavailable
from tests.backup.restored_nodes import address
from tests.backup.samples import CLUSTER_ID, PASSPHRASE, filled, pages_of, source_of
from tests.e2e.cluster import Cluster
from tests.kv.driver import START_MS
from tests.objects.conftest import node_at
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.long
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")


def child_for(url):
    return closing(ChildBackupSet(Destination(url, "raftkv", CLUSTER_ID, UNKNOWN_ORIGIN)))


def write_until(client, done):
    """Keep the node busy, and so its garbage collector, until `done` returns true."""

    def write():
        pipeline = client.pipeline(transaction=False)
        for number in range(200):
            pipeline.hset(f"user:{number}", mapping={"visits": number}).hgetall(f"user:{number}")
        pipeline.execute()
        return done()

    wait_until("the backups", write)


@on_linux
def test_a_busy_node_backs_up_to_s3_without_loading_s3fs(s3, tmp_path):
    """A failure is logged and retried, and retention deletes the older backup."""
    s3.deny = lambda method, query: method == "PUT"
    options = ("--backup-to", "s3://backups/raftkv", "--backup-every-ms", "1s", "--backup-keep", "1")
    with Cluster(tmp_path, 1, options) as cluster, cluster.redis("n1") as client:
        cluster.wait_for_log("n1", "AccessDenied")
        s3.deny = lambda method, query: False
        write_until(client, lambda: "backup_deleted" in cluster.log("n1"))
        assert "aiohttp" not in Path(f"/proc/{cluster.process('n1').pid}/maps").read_text()
        cluster.process("n1").signal(signal.SIGTERM)
        assert cluster.wait_for_exit("n1") == 0
    newest = max(key for key in s3.objects if key.endswith("/manifest.json")).rpartition("/")[0]
    assert any(b"user:199" in key for rows in Backup(locate(f"s3://backups/{newest}")).rows() for key in rows)


def test_a_busy_embedded_node_backs_up_to_s3(s3, tmp_path):
    """It runs s3fs in its own process, whose finalizers may run on the node's event loop."""
    with node_at(tmp_path, backup_to="s3://backups", backup_every_ms=1000) as node:
        with redis.Redis.from_url(f"redis://{address(node)}", socket_timeout=DEADLINE_SECONDS) as client:
            write_until(client, lambda: len(s3.objects) >= 6)
        assert node.client.set("still", "running")


def test_a_node_logs_no_sftp_password(sftp, tmp_path):
    """A failure and a success both name the destination."""
    sftp.max_file_bytes = -1
    with Cluster(tmp_path / "nodes", 1, ("--backup-to", sftp.url("/daily"), "--backup-every-ms", "1s")) as cluster:
        cluster.wait_for_log("n1", "backup_failed")
        sftp.max_file_bytes = float("inf")
        cluster.wait_for_log("n1", "backup_created")
    assert "sftp://127.0.0.1" in cluster.log("n1")
    assert "hunter2" not in cluster.log("n1")


@on_linux
def test_the_child_encrypts_and_gets_its_secrets_through_the_pipe(sftp):
    """Other users can read a command line."""
    store = filled().store
    source = source_of(store)
    with child_for(sftp.url("/daily")) as child:
        assert child.add(source, pages_of(store), PASSPHRASE).source == source
        assert (child.newest_ms(START_MS), child.newest_has_slots(range(1)), child.unrelated()) == (START_MS, False, [])
        for name in ("cmdline", "environ"):
            assert b"hunter2" not in Path(f"/proc/{child._process.pid}/{name}").read_bytes()
    Backup(locate(str(sftp.root / "daily" / name_of(source))), PASSPHRASE).verify()


def test_the_child_discards_a_backup_whose_pages_stop(tmp_path):
    """It sees the same when the node is killed."""
    store = filled().store

    def pages():
        yield from pages_of(store)
        wait_until("the data file", lambda: list(tmp_path.glob("*/data.bin")))
        raise Unavailable("the node is stopping")

    with pytest.raises(Unavailable), child_for(f"file://{tmp_path}") as child:
        child.add(source_of(store), pages(), None)
    assert not list(tmp_path.iterdir())


def test_a_killed_child_is_a_failed_backup(tmp_path):
    """The kernel kills it first when memory runs out."""
    store = filled().store
    with child_for(f"file://{tmp_path}") as child:
        child.kill()
        with pytest.raises(BackupError, match="backup process"):
            child.add(source_of(store), pages_of(store), None)


@pytest.mark.exhaustive
def test_a_hung_store_does_not_keep_a_node_from_stopping(s3, tmp_path):
    """The node waits only a few seconds for its child."""
    asked, released = threading.Event(), threading.Event()
    s3.deny = lambda method, query: asked.set() or released.wait(DEADLINE_SECONDS)
    with Cluster(tmp_path, 1, ("--backup-to", "s3://backups")) as cluster:
        assert asked.wait(DEADLINE_SECONDS)
        cluster.process("n1").signal(signal.SIGTERM)
        assert cluster.wait_for_exit("n1") == 0
    released.set()
