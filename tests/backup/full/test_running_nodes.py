"""Backups of running nodes, through the command line, and clusters restored from them."""

import json
from contextlib import ExitStack

import pytest
from structlog.testing import capture_logs

import raftkv
from raftkv.backup.full.archive import Backup
from raftkv.backup.full.download import download
from raftkv.backup.stores.location import locate
from raftkv.client.direct import DirectConnection
from raftkv.codec.origin import UNKNOWN_ORIGIN
from raftkv.errors import ReplyError
from raftkv.net.loopback import HOST, Ports
from raftkv.server.backup.export import MAX_EXPORTS, Exports
from raftkv.testing import Cluster
from tests.backup.restored_nodes import address, restored, run
from tests.backup.samples import PASSPHRASE
from tests.objects.conftest import eventually, node_at
from tests.tls.certificates import write_certificates

pytestmark = pytest.mark.usefixtures("own_logging")


def fill(node, value, keys=1500):
    with DirectConnection(address(node)) as connection:
        connection.call("MSET", *(word for number in range(keys) for word in (f"k{number}", value)))


@pytest.mark.simulated
def test_a_backup_restores_as_a_cluster_that_others_join(tmp_path):
    """Keys, TTLs and the machine version survive, later writes do not, and a key file may have a BOM."""
    (tmp_path / "key").write_bytes(PASSPHRASE)
    (tmp_path / "key.txt").write_text(PASSPHRASE.decode() + "\r\n", "utf-16")
    with node_at(tmp_path / "live") as live:
        live.client.set("expires", "soon", ex=1000)
        live.client.rpush("list", "a", "b")
        run("create", tmp_path / "backup", "--server", address(live), "--key-file", tmp_path / "key")
        live.client.set("later", "lost")
    node = restored(tmp_path / "backup", tmp_path / "r1", "--key-file", tmp_path / "key.txt", grows=True)
    join = str(node._settings.peer)
    with node, node_at(tmp_path / "r2", name="r2", join=join) as joined:
        assert joined.client.rpush("list", "c") == 3
        assert joined.client.get("later") is None
        assert 900 < joined.client.ttl("expires") <= 1000
        with DirectConnection(address(joined)) as connection:
            assert json.loads(connection.call("RAFTKV.BACKUP", "BEGIN"))["machine_version"] == 10


@pytest.mark.long
def test_a_backup_is_one_point_in_time_and_holds_all_databases(tmp_path):
    """Writes between its pages do not appear in it."""
    with node_at(tmp_path / "live") as live:
        fill(live, "before")
        with DirectConnection(address(live)) as connection:
            connection.pipeline([("SELECT", 7), ("SET", "other", "database")])
        location = locate(str(tmp_path / "backup"))
        download([address(live)], DirectConnection, location, timeout_s=10, progress=lambda *_: fill(live, "after"))
    with restored(location, tmp_path / "drill", "--new-cluster") as node, DirectConnection(address(node)) as connection:
        assert set(connection.call("MGET", *(f"k{number}" for number in range(1500)))) == {b"before"}
        assert connection.pipeline([("SELECT", 7), ("GET", "other")])[1] == b"database"


@pytest.mark.long
def test_a_backup_is_an_admin_command_and_holds_users_as_hashes(tmp_path):
    """It needs that one permission, works over TLS, and the restored node asks for the same passwords."""
    write_certificates(tmp_path)
    tls = {"tls_cert": tmp_path / "node.crt", "tls_key": tmp_path / "node.key", "tls_ca": tmp_path / "ca.crt"}
    with node_at(tmp_path / "live", password="default-password", **tls) as live:
        live.client.execute("ACL", "SETUSER", "app", "on", ">app-password", "~*", "+@all", "-@admin")
        live.client.execute("ACL", "SETUSER", "saver", "on", ">saver-password", "+raftkv.backup")
        url = f"raftkvs://{{}}{address(live).rpartition('@')[2]}?tls_ca={tls['tls_ca']}"
        for login, code in (("", "NOAUTH"), ("app:app-password@", "NOPERM")):
            assert code in run("create", tmp_path / "backup", "--server", url.format(login), exit_code=1)
        run("create", tmp_path / "backup", "--server", url.format("saver:saver-password@"))
    assert not any(
        b"-password" in row for page in Backup(locate(str(tmp_path / "backup"))).rows() for row in page.values()
    )
    with restored(tmp_path / "backup", tmp_path / "r1") as node, DirectConnection(address(node)) as connection:
        replies = connection.pipeline([("GET", "a"), ("AUTH", "default-password"), ("AUTH", "app", "app-password")])
        assert [isinstance(reply, ReplyError) for reply in replies] == [True, False, False]


@pytest.mark.exhaustive
def test_running_programs_continue_at_the_restored_cluster(tmp_path):
    """A client reconnects, its watch reports the gap, and its next token is above one that the backup never saw."""
    with node_at(tmp_path / "live") as live:
        client = raftkv.connect(live.url)
        registry = raftkv.Registry(client)
        client.incr("n")
        run("create", tmp_path / "backup", "--server", address(live))
        client.incr("n")
        seen = registry.put("a", "lost")
        with raftkv.Lock(client, "job") as held:
            token = held.token
        places = {"client": address(live)}
    with restored(tmp_path / "backup", tmp_path / "r1", **places), client:
        assert client.incr("n") == 2
        with raftkv.Lock(client, "job") as held:
            assert held.token > token
        with pytest.raises(raftkv.HistoryCompacted):
            next(iter(registry.watch("a", since=seen)))


def test_exports_are_limited_and_end_with_their_connection(tmp_path):
    """A closed connection frees its place, and an export that is still open does not keep the store locked."""
    with node_at(tmp_path) as node, ExitStack() as stack:
        *readers, last = [stack.enter_context(DirectConnection(address(node))) for _ in range(MAX_EXPORTS + 1)]
        for reader in readers:
            reader.call("RAFTKV.BACKUP", "BEGIN")
        for words, code in ((["BEGIN"], "OVERLOADED"), (["NEXT"], "ERR"), (["BEGIN", "NOW"], "ERR")):
            with pytest.raises(ReplyError, match=code):
                last.call("RAFTKV.BACKUP", *words)
        readers[0].close()
        eventually(lambda: isinstance(last.pipeline([("RAFTKV.BACKUP", "BEGIN")])[0], bytes))
        node.close()
        assert node.start().client.set("a", "b")


@pytest.mark.long
def test_a_backup_during_a_failover_has_every_acknowledged_write(tmp_path):
    """The leader dies after the first page. The backup restarts at a follower that had not seen the last write."""
    with Cluster(request_timeout_ms=500) as cluster:
        leader = cluster.leader
        lagging = next(node for node in cluster.nodes if node is not leader)
        fill(leader, "old")
        cluster.partition(lagging)
        fill(leader, "acknowledged")
        refused = run("create", tmp_path / "no", "--server", address(lagging), "--timeout", "1", exit_code=1)
        assert "--allow-stale" in refused
        run("create", tmp_path / "stale", "--server", address(lagging), "--allow-stale")

        def fail_over(rows, total):
            if leader.running:
                cluster.kill(leader)
                cluster.heal()

        location = locate(str(tmp_path / "backup"))
        addresses = [address(leader), address(lagging)]
        manifest = download(addresses, DirectConnection, location, timeout_s=30, progress=fail_over)
        assert manifest.source.node == lagging.name
    with restored(location, tmp_path / "restored") as node:
        assert set(node.client.mget(*(f"k{number}" for number in range(1500)))) == {b"acknowledged"}


@pytest.mark.long
def test_backups_that_retention_cannot_claim_are_reported(tmp_path, monkeypatch):
    """Release 0.2.0 wrote no origin into its manifests."""
    directory = tmp_path / "backups"
    settings = {"peer": f"{HOST}:{Ports.free(1).peer[0]}", "backup_to": str(directory), "backup_keep": 1}
    with monkeypatch.context() as patch:
        patch.setattr(Exports, "origin", lambda exports: UNKNOWN_ORIGIN)
        with node_at(tmp_path / "n1", **settings):
            eventually(lambda: list(directory.glob("*/manifest.json")))
    [earlier] = directory.iterdir()
    with capture_logs() as logs, node_at(tmp_path / "n1", **settings):
        eventually(lambda: any(event["event"] == "backups_kept" and event["newest"] == earlier.name for event in logs))
    assert earlier.exists()


@pytest.mark.long
def test_the_leader_alone_makes_scheduled_backups(tmp_path):
    """It encrypts them and keeps the newest, and a restart continues the schedule instead of beginning it again."""
    directory = tmp_path / "backups"
    settings = {"backup_to": str(directory), "backup_key": PASSPHRASE, "backup_every_ms": 1000, "backup_keep": 1}

    def complete():
        return sorted(path.parent for path in directory.glob("*/manifest.json"))

    with node_at(tmp_path / "n1", grows=True, **settings) as leader:
        join = str(leader._settings.peer)
        with node_at(tmp_path / "n2", name="n2", join=join, standby=True, **settings | {"backup_to": tmp_path / "no"}):
            eventually(complete)
            first = complete()[0]
            eventually(lambda: not first.exists())
    assert not (tmp_path / "no").exists()
    kept = complete()
    backup = Backup(locate(str(kept[-1])), PASSPHRASE)
    backup.verify()
    admin = f"{HOST}:{Ports.free(1).client[0]}"
    with node_at(tmp_path / "n1", peer=join, admin=admin, **settings | {"backup_every_ms": 600_000}):
        expected = backup.manifest.source.created_ms / 1000
        eventually(lambda: metric(admin, "raftkv_backup_last_success_timestamp_seconds") == expected)
        assert metric(admin, "raftkv_backup_interval_seconds") == 600
    assert complete() == kept


@pytest.mark.exhaustive
def test_a_failing_destination_is_retried_and_does_not_stop_the_node(tmp_path):
    """Failures are counted until the destination works."""
    (tmp_path / "blocked").write_text("a file where a directory is needed")
    admin = f"{HOST}:{Ports.free(1).client[0]}"
    with node_at(tmp_path / "n1", admin=admin, backup_to=tmp_path / "blocked/backups", backup_every_ms=1000) as node:
        eventually(lambda: metric(admin, "raftkv_backup_failures_total"))
        assert node.client.set("a", "b")
        assert metric(admin, "raftkv_backup_last_success_timestamp_seconds") == 0
        (tmp_path / "blocked").unlink()
        eventually(lambda: metric(admin, "raftkv_backup_last_success_timestamp_seconds"))


def metric(admin, name):
    from http.client import HTTPConnection

    connection = HTTPConnection(admin, timeout=10)
    connection.request("GET", "/metrics")
    lines = connection.getresponse().read().decode().splitlines()
    connection.close()
    return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))


@pytest.mark.long
@pytest.mark.parametrize("moment", [(), ("--at", "0s")])
def test_a_node_with_a_passphrase_gives_a_plain_backup_only_on_request(tmp_path, monkeypatch, moment):
    (tmp_path / "key").write_bytes(PASSPHRASE)
    with node_at(tmp_path / "live", backup_key=PASSPHRASE) as live:
        live.client.set("key", "value")
        options = ("--server", address(live), *moment)
        assert "--no-encryption" in run("create", tmp_path / "backup", *options, exit_code=2)
        assert not (tmp_path / "backup").exists()
        run("create", tmp_path / "backup", *options, "--no-encryption", "--key-file", tmp_path / "key", exit_code=2)
        monkeypatch.setenv("RAFTKV_BACKUP_KEY_FILE", str(tmp_path / "key"))
        run("create", tmp_path / "encrypted", *options)
        run("create", tmp_path / "plain", *options, "--no-encryption")
    assert Backup(locate(str(tmp_path / "encrypted")), PASSPHRASE).manifest.salt is not None
    assert Backup(locate(str(tmp_path / "plain"))).manifest.salt is None


def test_a_passphrase_in_a_variable_that_is_not_read_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTKV_BACKUP_KEY", PASSPHRASE.decode())
    assert "RAFTKV_BACKUP_KEY" in run("create", tmp_path / "backup", "--server", tmp_path, exit_code=2)
