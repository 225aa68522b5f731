"""The commands of an ordinary cluster cover all groups of a sharded one, from the address of any node."""

import json
import shutil
from datetime import UTC, datetime

import pytest

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.groups import library_findings
from raftkv.admin.shards.groups import find_groups
from tests.e2e.redis_data import load, running_redis
from tests.node.shards.commands import document, exported, run
from tests.server.lua.libraries import library

pytestmark = pytest.mark.long


@pytest.fixture
def server(two_groups):
    """The address of the child's follower."""
    child = [*two_groups.groups][1]
    return two_groups.address(next(name for name in two_groups.groups[child] if name != two_groups.leader(child)))


@pytest.fixture
def client(two_groups):
    """A client, after it has written keys of all sizes to both groups."""
    with raftkv.connect(two_groups.url, timeout=30) as client:
        for number in range(8):
            client.set(f"string{number}", number)
            client.set(f"expiring{number}", number, ex=3600)
            client.hset(f"hash{number}", "field", number)
        for group in two_groups.groups:
            client.rpush(two_groups.key_of(group, "list{}"), *[b"x" * 1000] * 1500)
        yield client


def test_data_commands_follow_the_map(server):
    """The keys a and b belong to different groups."""
    run(server, "set", "a", 1)
    assert run(server, "incr", "b") == "1\n"
    assert run(server, "ls").split() == sorted(run(server, "scan").split()) == ["a", "b"]
    assert run(server, "shell", typed="get a\nget b\ndbsize\n").split() == ["1", "1", "2"]
    assert run(server, "del", "a", "b", "c") == "2\n"


def test_reports_cover_all_groups(two_groups, server):
    """Addresses of several groups are one cluster for reports, and ambiguous for a change."""
    names, everywhere = [*two_groups.groups], ",".join(map(two_groups.address, two_groups.names))
    assert [one["name"] for one in document(server, "shard", "list")] == names
    assert [one["status"]["shards"]["group"] for one in document(server, "status")["groups"]] == names
    assert all(f"\n{name} " in run(server, "status") for name in two_groups.names)
    assert [*document(everywhere, "health", "--timeout", 30)["groups"]] == names
    assert [one["name"] for one in document(server, "member", "list")] == ["n3", "n4"]
    assert [one["name"] for one in document(server, "member", "list", "--group", "home")] == ["n1", "n2"]
    for command in ("member", "remove", "n1"), ("leader", "transfer"), ("autopilot", "pause"):
        assert "--group" in run(everywhere, *command, code=1)


def test_differing_users_fail_doctor_until_the_shell_changes_all_groups(two_groups, server):
    """A user who may only take backups can cover all groups."""

    def users_are(same):
        return all(all(one.same_users for one in two_groups.shards(name).groups) is same for name in two_groups.names)

    user = "ACL SETUSER archivist on >secret ~* +raftkv.backup"
    try:
        two_groups.call(two_groups.leader(), *user.split())
        two_groups.wait("the difference to be known", lambda: users_are(False))
        assert "the users of group home differ" in run(server, "doctor", code=1)
        run(server, "shell", typed=f"{user}\nset a 1\nset b 2\n")
        two_groups.wait("the users to agree", lambda: users_are(True))
        assert len(exported(f"raftkv://archivist:secret@{server}", "--db", 0)) == 2
    finally:
        run(server, "shell", typed="ACL DELUSER archivist\n")
        two_groups.wait("the users to agree", lambda: users_are(True))


def test_libraries_are_changed_in_all_groups_and_compared_by_doctor(two_groups, server, tmp_path):
    """The keys a and b belong to different groups. A deletion passes a group that lacks the library."""
    groups = find_groups(Admin(server))
    with raftkv.connect(two_groups.url, timeout=30) as client, running_redis(tmp_path) as redis:
        redis.call("FUNCTION", "LOAD", library("return 1"))
        run(server, "import", "redis", redis.address)
        assert [client.execute("FCALL", "f", 1, key) for key in "ab"] == [1, 1]
        client.execute("FUNCTION", "LOAD", "REPLACE", library("return 2"))
        assert [client.execute("FCALL", "f", 1, key) for key in "ab"] == [2, 2]
        assert not [*library_findings(groups, Admin(server), 30)]
        two_groups.call(two_groups.leader(), "FUNCTION", "LOAD", "REPLACE", library("return 3"))
        assert run(server, "export", "--format", "resp").count("name=lib") == 1
        two_groups.call(two_groups.leader(), "FUNCTION", "FLUSH")
        assert "libraries of group home differ" in run(server, "doctor", "--strict", code=1)
        client.execute("FUNCTION", "DELETE", "lib")
        assert not [*library_findings(groups, Admin(server), 30)]
        with pytest.raises(raftkv.ReplyError, match="Library not found"):
            client.execute("FUNCTION", "DELETE", "lib")


def test_an_export_for_redis_has_all_groups(server, client, tmp_path):
    """The second group's keys go to database 0, although the first group's end in another."""
    with raftkv.connect(f"raftkv://{server}", db=2, timeout=30) as other:
        other.set("unsharded", 1)
    run(server, "export", tmp_path / "keys", "--format", "resp")
    with running_redis(tmp_path) as redis:
        load(redis, (tmp_path / "keys").read_bytes())
        assert redis.pipeline([("DBSIZE",), ("SELECT", 2), ("KEYS", "*")]) == [client.dbsize(), b"OK", [b"unsharded"]]


def test_an_export_is_imported_into_all_groups(server, client, tmp_path):
    """Existing keys are kept without --replace, and no temporary key remains."""
    file, before = tmp_path / "keys.jsonl", exported(server, "--db", 0)
    run(server, "export", file, "--db", 0)
    client.execute("FLUSHALL")
    assert document(server, "import", file)["copied"] == 26 == client.dbsize()
    client.hset("hash1", "field", "changed")
    client.delete("hash2")
    run(server, "import", file, code=1)
    assert (client.hget("hash1", "field"), client.hget("hash2", "field")) == (b"changed", b"2")
    run(server, "import", file, "--replace")
    assert exported(server, "--db", 0) == before


def test_a_backup_has_every_group(two_groups, server, tmp_path):
    """A part says that it is one, and a set without one group does not verify."""
    child = [*two_groups.groups][1]
    assert len(document(server, "backup", "create", tmp_path)["groups"]) == 2
    assert child in run(None, "backup", "verify", tmp_path)
    assert "only group home" in run(None, "backup", "verify", tmp_path / "home")
    target = "--data-dir", tmp_path / "node", "--name", "n1", "--peer", two_groups.nodes.spec("n1").peer
    assert f"restore {tmp_path / child}" in run(None, "backup", "restore", tmp_path, *target, code=1)
    assert sorted(run(None, "backup", "export", tmp_path).splitlines()[1:-1]) == exported(server)
    shutil.rmtree(tmp_path / child)
    assert f"lacks group {child}" in run(None, "backup", "export", tmp_path, code=1)
    assert f"lacks group {child}" in run(None, "backup", "verify", tmp_path, code=1)


def test_a_rewind_covers_all_groups_and_a_position_needs_one(two_groups, server, client):
    """With --replace, large keys go through a temporary one."""
    moment = datetime.now(UTC).isoformat(" ")
    before = exported(server, "--db", 0)
    client.execute("FLUSHALL")
    assert "--group" in run(server, "rewind", "--undo", 5, code=1)
    assert [*document(server, "rewind", "--to", moment, "--replace", "--yes")["groups"]] == [*two_groups.groups]
    assert exported(server, "--db", 0) == before
    client.execute("FLUSHALL")
    writes = map(json.loads, run(server, "history", "--since", moment, "--json").splitlines())
    for group, position in {one["group"]: one["position"] for one in writes if one["command"] == "FLUSHALL"}.items():
        run(server, "rewind", "--undo", position, "--group", group, "--yes")
    assert exported(server, "--db", 0) == before
    client.execute("FLUSHALL")
    for command in run(server, "rewind", "--to", moment).splitlines()[-2:]:
        run(None, *command.split()[1:])
    assert exported(server, "--db", 0) == before
