"""`raftkv export` and `raftkv import FILE` against a node."""

import json

import pytest

import raftkv
from raftkv.admin.servers import names_database
from raftkv.admin.transfer import destination, records
from raftkv.admin.transfer.loader import Loader
from raftkv.admin.transfer.snapshot import Snapshot
from tests.cli.data.samples import TEXTS
from tests.e2e.redis_data import contents, fill, running_redis


@pytest.mark.parametrize("count", [12, pytest.param(2500, marks=pytest.mark.long)])
def test_an_export_is_read_back_exactly(cli, target, node, tmp_path, count):
    """With every type, swapped databases, TTLs, binary data, consumer groups and the permanent registry keys."""
    fill(target, count)
    target.call("SWAPDB", 0, 9)
    registry, before, path = raftkv.Registry(node), contents(target), tmp_path / "keys"
    registry.put("permanent", b"\xff")
    with raftkv.Lease(node, 60) as lease:
        registry.put("leased", "v", lease=lease)
        cli("export", path)
    target.call("FLUSHALL")
    registry.delete("permanent")
    for options, outcome in (((), "copied"), ((), "unchanged"), (("--replace",), "copied")):
        assert json.loads(cli("import", path, "--json", *options).stdout)[outcome] == len(before) + 1
        assert contents(target) == before
    assert [(entry.key, entry.value) for entry in registry.range()] == [("permanent", b"\xff")]
    assert cli("export").stdout_bytes == path.read_bytes()


@pytest.mark.long
def test_an_export_shows_one_moment(cli, target, monkeypatch):
    """Writes between its pages are not in it."""
    cli("import", "-", stdin=json.dumps(dict.fromkeys(range(1500), "old")))
    original = Snapshot.fill

    def fill_during_writes(self, source, pages, progress):
        original(self, source, pages, lambda *_: target.pipeline([("FLUSHALL",), ("SET", "k", "new")]))

    monkeypatch.setattr(Snapshot, "fill", fill_during_writes)
    assert [json.loads(line)["value"] for line in cli("export").stdout.splitlines()[1:-1]] == ["old"] * 1500


def test_an_export_replaces_a_file_only_when_asked_and_complete(cli, tmp_path):
    """A failed export leaves the old file, and no other."""
    path = tmp_path / "keys"
    path.write_text("old")
    cli("export", path, code=2)
    cli("export", path, "--replace", login="nobody:wrong@", code=1)
    assert [each.read_text() for each in tmp_path.iterdir()] == ["old"]
    cli("export", path, "--replace")
    assert cli("import", path).stdout == "copied 0 keys\n"


def test_an_import_for_database_0_does_not_overwrite_another_instead(cli, target):
    cli("put", "k", "exported", "--db", 1)
    export = cli("export", path="/1").stdout
    cli("put", "k", "newer", "--db", 1)
    assert "--db" in cli("import", "-", "--replace", stdin=export, path="/0", code=2).stderr
    cli("import", "-", "--db", 0, stdin=export, path="/0")
    assert [cli("get", "k", "--db", db).stdout for db in (0, 1)] == ["exported", "newer"]
    assert "2 already there" in cli("import", "-", stdin=cli("export", path="/0").stdout, path="/0").stdout


def test_a_url_names_a_database_in_its_path_or_options():
    assert all(map(names_database, ["raftkv://a:1/0", "raftkv://u:p@a,b?timeout=1&db=0", "raftkv+unix:///s?db=0"]))
    assert not any(map(names_database, ["a:1,b:2", "raftkv://a/", "raftkv://a?tls_ca=/ca", "raftkv+unix:///run/0"]))


@pytest.mark.parametrize("lost_after", [b"a", b"b"])
def test_a_partial_copy_that_has_expired_stops_the_import(cli, target, monkeypatch, lost_after):
    """As when the import is suspended for longer than the TTL of a partial copy."""
    lines = [{"key": "jobs", "type": "list", "value": [job], "more": job == "a"} for job in "ab"]
    text = "\n".join(map(json.dumps, lines))

    def batches_with_a_pause(requests):
        for request in requests:
            yield [request]
            if request[-1] == lost_after:
                target.call("DEL", request[1])

    with monkeypatch.context() as patch:
        patch.setattr(destination, "in_batches", batches_with_a_pause)
        assert "run it again" in cli("import", "-", stdin=text, code=1).stderr
    assert not target.call("EXISTS", "jobs")
    cli("import", "-", stdin=text)
    assert target.call("LRANGE", "jobs", 0, -1) == [b"a", b"b"]


def test_an_invalid_file_changes_nothing(cli, target):
    """Even if its error comes after several batches."""
    text = json.dumps(dict.fromkeys(range(2500), "v"), indent=0)
    assert "line 2502" in cli("import", "-", stdin=text[:-1], code=1).stderr
    assert target.call("DBSIZE") == 0


@pytest.mark.long
@pytest.mark.parametrize("part_elements", [1, 1000])
def test_a_key_that_appears_during_an_import_is_kept(cli, target, monkeypatch, part_elements):
    """The check for an existing key and the write are atomic, for small and for large collections."""
    original = Loader._transaction

    def after_another_client(self, *arguments):
        target.call("SET", "b", "theirs", "NX")
        return original(self, *arguments)

    monkeypatch.setattr(records, "PART_ELEMENTS", part_elements)
    monkeypatch.setattr(Loader, "_transaction", after_another_client)
    text = "\n".join(json.dumps({"key": key, "type": "list", "value": ["1", "2"]}) for key in "bac")
    assert cli("import", "-", stdin=text, code=1).stdout == "copied 2 keys; 1 failed\n"
    assert cli("get", "--prefix", "").stdout == "a\t1\na\t2\nb\ttheirs\nc\t1\nc\t2\n"


def test_expired_keys_are_counted_and_replace_nothing(cli, target, monkeypatch):
    """All parts of an expired collection are skipped."""
    monkeypatch.setattr(records, "PART_ELEMENTS", 1)
    target.call("SET", "z", "kept")
    text = TEXTS["jsonl"].replace('"expires_at_ms":4102444800000', '"expires_at_ms":5')
    assert cli("import", "--replace", "-", stdin=text).stdout == "copied 5 keys; 1 had expired\n"
    assert target.call("GET", "z") == b"kept"


@pytest.mark.parametrize(("form", "lost"), [("consul", "flags"), ("etcd", "lease")])
@pytest.mark.parametrize("place", [(), ("--db", 3), ("--registry",)])
def test_other_stores_are_imported_where_asked(cli, form, lost, place):
    """A note names what raftkv does not keep."""
    assert lost in cli("import", "-", *place, stdin=TEXTS[form]).stderr
    assert cli("get", "--prefix", "", *place).stdout == "app/name\tZoë\nempty\t\n"
    assert bool(cli("ls").stdout) == (not place)


def test_a_forbidden_key_is_named(cli, target):
    """A user with some keys can import those, and cannot export the others."""
    target.call("ACL", "SETUSER", "app", "on", ">pw", "~app/*", "+@all", "-@admin")
    result = cli("import", "-", stdin=TEXTS["json"], login="app:pw@", code=1)
    assert 'after 1 key (key "empty": NOPERM' in result.stderr
    assert cli("export", login="app:pw@", code=1).stdout == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "options"),
    [
        (12, ("--maxmemory-policy", "allkeys-lfu", "--rdbchecksum", "no")),
        (2500, ("--maxmemory-policy", "allkeys-lru")),
    ],
)
def test_an_rdb_file_has_what_its_server_had(cli, target, tmp_path, count, options):
    """The server is the first redis-server in PATH, which may also be Valkey."""
    with running_redis(tmp_path, *options) as source:
        fill(source, count)
        source.call("SAVE")
        cli("import", "redis", tmp_path / "dump.rdb")
        assert contents(target) == contents(source)


def test_the_short_form_follows_the_rules_for_arguments(cli):
    """`raftkv import FILE` does not take one option for the value of another."""
    assert "--user needs a value" in cli("import", "-", "--user", "--replace", stdin="{}", code=2).stderr
