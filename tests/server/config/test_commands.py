"""`raftkv config set`, `unset` and `get` at running nodes."""

import os

import pytest

import raftkv
from raftkv.backup.stores.location import LocalDirectory
from raftkv.backup.stores.moved import MOVED_FILE
from raftkv.errors import BackupError
from raftkv.node import backup_agreement
from raftkv_bench.systems.s3_server import BUCKET
from tests.backup.s3_server import serving_s3
from tests.server.config.nodes import KEY, OTHER_KEY, Nodes, command, holds
from tests.waiting import wait_until

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.fixture
def backups(tmp_path):
    return tmp_path / "backups"


@pytest.fixture
def nodes(tmp_path, backups):
    with Nodes(tmp_path, backup_to=backups, backup_log_ms=20) as running:
        yield running


def in_force(nodes, name):
    return nodes.any.status().report.settings.get(name)


def test_a_stored_value_wins_until_it_is_unset(tmp_path):
    with Nodes(tmp_path, min_voters=5) as nodes:
        nodes.config("set", "min_voters", 7)
        row = nodes.setting("min_voters")
        assert (row["value"], row["source"], row["differing"]) == (7, "config set", ["n1"])
        assert in_force(nodes, "min_voters") == 7
        nodes.config("unset", "min_voters")
        assert (nodes.setting("min_voters")["value"], in_force(nodes, "min_voters")) == (5, 5)


@pytest.mark.long
def test_a_full_quota_is_raised_without_a_restart_and_survives_one(tmp_path):
    def is_full():
        try:
            return not nodes.any.client.set(os.urandom(8), os.urandom(500_000))
        except raftkv.RaftkvError:
            return True

    with Nodes(tmp_path) as nodes:
        nodes.config("set", "quota_bytes", "4MB")
        wait_until("the quota to be reached", is_full)
        nodes.config("set", "quota_bytes", "1GB")
        wait_until("writes to be accepted", lambda: not is_full())
        nodes.restart("n1", quota_bytes=4 << 20)
        wait_until("the stored quota", lambda: in_force(nodes, "quota_bytes") == 1 << 30)


@pytest.mark.long
def test_the_history_is_turned_off_and_on(tmp_path):
    with Nodes(tmp_path) as nodes:
        past = tmp_path / "n1" / "past"
        wait_until("a history", past.exists)
        nodes.config("set", "history_ms", 0)
        wait_until("no history", lambda: not past.exists())
        nodes.config("set", "history_ms", "2h")
        wait_until("a new history", lambda: nodes.any.status().report.history.since_ms)


@pytest.mark.long
def test_bad_values_change_nothing(nodes, tmp_path):
    nodes.config("set", "backup_keep", 0, exit_code=2)
    nodes.config("set", "compact_bytes", 1, exit_code=2)
    nodes.config("set", "history_ms", 0, exit_code=1)
    nodes.config("set", "backup_to", tmp_path / "elsewhere", exit_code=1)
    nodes.config("set", "backup_key_file", nodes.file("key", KEY), exit_code=1)
    assert "config set" not in nodes.config("get")
    assert not (tmp_path / "elsewhere").exists()


@pytest.mark.long
def test_the_location_needs_the_cluster_secret(tmp_path, backups):
    with Nodes(tmp_path, secret=None, backup_to=backups) as nodes:
        nodes.config("set", "backup_to", backups / "new", exit_code=1)
        assert nodes.setting("backup_to")["value"] == str(backups)
        nodes.config("set", "backup_keep", 3)


@pytest.mark.long
def test_nothing_is_stored_while_the_cluster_restores_itself(tmp_path, backups):
    backups.mkdir()
    with Nodes(tmp_path) as nodes:
        nodes.restart("n1", backup_to=backups, restore_if_empty=True)
        assert "restore_if_empty" in nodes.config("set", "backup_keep", 3, exit_code=1)


@pytest.mark.long
def test_a_continuous_backup_begins_and_ends_without_a_restart(tmp_path, backups):
    with Nodes(tmp_path, backup_to=backups) as nodes:
        nodes.any.client.set("before", "1")
        nodes.config("set", "backup_log_ms", 20)
        nodes.any.client.wait_for_backup(timeout=20)
        assert holds(backups, "before")
        nodes.config("unset", "backup_log_ms")
        with pytest.raises(BackupError):
            nodes.save("after")


@pytest.mark.long
def test_the_backup_moves_away_and_back(nodes, backups):
    nodes.save("first")
    nodes.config("set", "backup_to", backups / "new")
    assert holds(backups / "new", "first")
    nodes.restart("n1")
    nodes.save("second")
    assert holds(backups / "new", "second")
    [log] = backups.glob("*-log-*")
    assert str(backups / "new") in command("backup", "verify", backups, exit_code=1)
    assert (holds(backups, "first", "--log", log.name), holds(backups, "second", "--log", log.name)) == (True, False)

    nodes.config("unset", "backup_to")
    nodes.save("third")
    assert holds(backups, "second")
    assert holds(backups, "third")
    assert ((backups / MOVED_FILE).exists(), (backups / "new" / MOVED_FILE).exists()) == (False, True)


@pytest.mark.long
def test_a_move_whose_backup_fails_is_undone(nodes, backups, monkeypatch):
    create = LocalDirectory.create

    def refuse(directory, name):
        if "read-only" in str(directory):
            raise PermissionError("read-only file system")
        return create(directory, name)

    monkeypatch.setattr(LocalDirectory, "create", refuse)
    monkeypatch.setattr("raftkv.admin.cluster_settings.FAILING_S", 0.0)
    nodes.config("set", "backup_to", backups / "read-only", exit_code=1)
    nodes.save("later")
    assert holds(backups, "later")
    assert nodes.setting("backup_to")["source"] != "config set"


@pytest.mark.long
def test_an_offline_restore_does_not_inherit_the_location(nodes, tmp_path, backups):
    nodes.config("set", "backup_keep", 37)
    nodes.config("set", "backup_to", backups / "new")
    nodes.save("first")
    nodes.stop("n1")
    (tmp_path / "n1").rename(tmp_path / "lost")
    files = sorted(backups.rglob("*"))
    place = "--data-dir", tmp_path / "n1", "--name", "n1", "--peer", nodes.peers["n1"]
    command("backup", "restore", backups / "new", *place)
    nodes.start("n1")
    nodes.any.client.set("second", "1")
    assert "has moved" in command("backup", "wait", "--server", nodes.clients["n1"], "--timeout", 1, exit_code=1)
    assert (nodes.is_healthy(), nodes.setting("backup_keep")["value"], sorted(backups.rglob("*"))) == (False, 37, files)

    nodes.config("set", "backup_to", backups / "new")
    nodes.save("third")
    assert holds(backups / "new", "second")
    assert nodes.is_healthy()


@pytest.mark.long
def test_a_sole_node_without_the_stored_passphrase_serves_and_uploads_nothing(tmp_path, backups):
    with Nodes(tmp_path, backup_to=backups, backup_log_ms=20, backup_key=KEY) as nodes:
        nodes.config("set", "backup_key_file", nodes.file("key", KEY))
        nodes.save("first")
        nodes.stop("n1")
        files = sorted(backups.rglob("*"))
        nodes.start("n1", backup_key=OTHER_KEY)
        nodes.any.client.set("second", "1")
        assert "passphrase" in command("backup", "wait", "--server", nodes.clients["n1"], "--timeout", 0.5, exit_code=1)
        assert (nodes.is_healthy(), sorted(backups.rglob("*"))) == (False, files)
        nodes.config("set", "backup_key_file", other := nodes.file("other", OTHER_KEY))
        nodes.save("third")
        assert holds(backups, "second", "--key-file", other)


@pytest.mark.long
@pytest.mark.parametrize("odd", [{"backup_to": "elsewhere"}, {"backup_key": OTHER_KEY}, {"backup_log_ms": None}])
def test_an_odd_voter_uploads_nothing_and_gives_up_the_lead(tmp_path, backups, odd):
    odd = {name: tmp_path / value if name == "backup_to" else value for name, value in odd.items()}
    with Nodes(tmp_path, 3, backup_to=backups, backup_log_ms=20, backup_key=KEY) as nodes:
        nodes.save("first")
        nodes.restart("n3", **odd)
        term = nodes.any.status().term
        wait_until("n3 to have led", lambda: offer_lead(nodes, "n3") or nodes.any.status().term >= term + 2)
        nodes.save("second")
        assert holds(backups, "second", "--key-file", nodes.file("key", KEY))
        assert not (tmp_path / "elsewhere").exists()
        assert nodes.setting(next(iter(odd)).replace("key", "key_file"))["differing"] == ["n3"]


@pytest.mark.long
def test_a_barred_leader_uploads_nothing(tmp_path, backups):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(backup_agreement, "judge", lambda *facts: backup_agreement.Verdict("it differs", is_odd=True))
        with Nodes(tmp_path, backup_to=backups, backup_log_ms=20) as nodes:
            nodes.any.client.set("key", "1")
            assert "it differs" in command(
                "backup", "wait", "--server", nodes.clients["n1"], "--timeout", 1, exit_code=1
            )
            assert not nodes.is_healthy()
    assert not backups.exists()


def offer_lead(nodes, name):
    try:
        nodes.running[nodes.leader()].client.execute("RAFTKV.TRANSFER", name)
    except raftkv.RaftkvError:
        return


@pytest.mark.exhaustive
def test_the_backup_moves_to_s3(nodes, monkeypatch):
    with serving_s3(monkeypatch):
        nodes.save("first")
        nodes.config("set", "backup_to", url := f"s3://{BUCKET}/raftkv")
        nodes.save("second")
        assert holds(url, "first")
        assert holds(url, "second")
        nodes.config("set", "backup_to", f"{url}-2")
        assert "has moved" in command("backup", "verify", url, exit_code=1)
        nodes.stop("n1")


@pytest.mark.exhaustive
def test_the_backup_moves_on_an_sftp_server_with_the_nodes_own_login(tmp_path, monkeypatch):
    from tests.backup.sftp_server import serving_sftp  # paramiko is slow to import

    with serving_sftp(tmp_path, monkeypatch) as server:
        with Nodes(tmp_path, backup_to=server.url("/old"), backup_log_ms=50) as nodes:
            nodes.save("first")
            nodes.config("set", "backup_to", server.url("/new"))
            nodes.save("second")
            assert "@" not in nodes.config("get", "backup_to")
        assert holds(server.url("/new"), "second")
        assert "has moved" in command("backup", "verify", server.url("/old"), exit_code=1)
