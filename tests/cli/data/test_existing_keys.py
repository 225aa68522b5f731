"""An import into a cluster that has keys: equal ones are no conflict, and files are merged."""

import json
import subprocess
import sys

import pytest

import raftkv
from raftkv.admin.redis_import import keys as source_keys
from raftkv.admin.transfer import records
from raftkv.admin.transfer.file_system import FileSystemLoader
from raftkv.fs import FileSystem, journal
from raftkv.fs.layout import CHUNK_BYTES
from tests.e2e.redis_data import contents, fill, running_redis

pytestmark = pytest.mark.long

CHANGES = {
    "": [("APPEND", "", "x")],
    "expiring": [("SET", "expiring", "w", "KEEPTTL"), ("PERSIST", "expiring")],
    "list": [("SET", "list", "another type"), ("LSET", "list", -1, "x"), ("RPUSH", "list", "x")],
    "set": [("SADD", "set", "x"), ("EXPIRE", "set", 500), ("SREM", "set", b"m\xff5")],
    "zset": [("ZINCRBY", "zset", 1e-9, b"m\xff5"), ("ZADD", "zset", 0, "x")],
    "hash": [
        ("HSET", "hash", b"m\xff5", "x"),
        ("HSET", "hash", "x", "x"),
        ("EXPIRE", "hash", 500),
        ("HEXPIRE", "hash", 500, "FIELDS", 1, b"m\xff5"),
    ],
    "stream": [("XDEL", "stream", "9-1"), ("XSETID", "stream", "9999-0"), ("XGROUP", "SETID", "stream", "h", "0")],
    "trimmed": [("XACK", "trimmed", "g", "4-1"), ("XCLAIM", "trimmed", "g", "d", 0, "4-1", "JUSTID")],
}


def check_changes(cli, target, *source, stdin=None):
    """Check that a repeated import succeeds, and that it reports each of `CHANGES`."""
    count = json.loads(cli("import", *source, "--json", stdin=stdin).stdout)["copied"]
    before = contents(target)
    assert cli("import", *source, stdin=stdin).stdout == f"copied 0 keys; {count} already there\n"
    assert contents(target) == before
    for number in range(max(map(len, CHANGES.values()))):
        changed = {key: changes[number] for key, changes in CHANGES.items() if number < len(changes)}
        for change in changed.values():
            target.call("SELECT", 7 if change[0].startswith("X") else 0)
            target.call(*change)
        summary = json.loads(cli("import", *source, "--json", stdin=stdin, code=1).stdout)
        assert {problem["key"] for problem in summary["problems"]} == changed.keys()
        assert summary["unchanged"] == count - len(changed)
        cli("import", *source, "--replace", stdin=stdin)


@pytest.mark.parametrize("part_elements", [5, 1000])
def test_only_a_key_that_differs_from_the_file_is_a_conflict(cli, target, monkeypatch, part_elements):
    """For every type, whole or in parts."""
    monkeypatch.setattr(records, "PART_ELEMENTS", part_elements)
    fill(target, 12)
    export = cli("export").stdout_bytes
    target.call("FLUSHALL")
    check_changes(cli, target, "-", stdin=export)


@pytest.mark.parametrize("page_elements", [5, 1000])
def test_only_a_key_that_differs_from_the_server_is_a_conflict(cli, target, tmp_path, monkeypatch, page_elements):
    """For every type, from its DUMP payload or in pages."""
    monkeypatch.setattr(source_keys, "PAGE_ELEMENTS", page_elements)
    with running_redis(tmp_path) as source:
        fill(source, 12)
        check_changes(cli, target, "redis", source.address)


def test_a_repeated_member_does_not_hide_a_difference(cli, target, monkeypatch):
    """The file's two members are one."""
    monkeypatch.setattr(records, "PART_ELEMENTS", 1)
    line = json.dumps({"key": "k", "type": "set", "value": ["a", "a"]})
    target.call("SADD", "k", "a")
    cli("import", "-", stdin=line)
    target.call("SADD", "k", "b")
    cli("import", "-", stdin=line, code=1)


def test_a_registry_key_that_differs_is_a_conflict(cli, node):
    """So is an equal one that will end with its lease."""
    registry = raftkv.Registry(node)
    with raftkv.Lease(node, 60) as lease:
        registry.put("same", "v")
        registry.put("other", "w")
        registry.put("leased", "v", lease=lease)
        result = cli("import", "-", "--registry", stdin='{"same": "v", "other": "v", "leased": "v"}', code=1)
    assert result.stdout == "copied 0 keys; 1 already there; 2 failed\n"


FILES = {"/model.bin": bytes(range(256)) * (9 * CHUNK_BYTES // 256), "/d/a": b"a", "/d/empty": b""}


@pytest.fixture
def fs(node, target):
    return FileSystem(node, skip_instance_cache=True)


@pytest.fixture
def export(cli, target, fs):
    """An export of `FILES` and of a checkpoint of /d. The cluster is empty again."""
    fs.pipe(FILES)
    fs.checkpoint("/d", "first")
    data = cli("export").stdout_bytes
    target.call("FLUSHALL")
    return data


def files_of(fs):
    return {path: fs.cat_file(path) for path in fs.find("/")}


def permanent_blobs(target):
    return [key for key in target.call("KEYS", "raftfs:blob:*") if target.call("TTL", key) == -1]


@pytest.mark.parametrize("options", [(), ("--replace",)])
def test_imported_files_join_the_others(cli, target, fs, export, options):
    """Their content stays for as long as a file or a checkpoint has it, and no longer."""
    others = {"/report.csv": b"r", "/d/b": b"b"}
    fs.pipe(others)
    for _ in range(2):
        cli("import", "-", *options, stdin=export)
        assert files_of(fs) == FILES | others
    assert len(permanent_blobs(target)) == 4
    fs.rm(["/d", "/model.bin", "/report.csv"], recursive=True)
    assert len(permanent_blobs(target)) == 1
    fs.restore("/d", "first")
    assert files_of(fs) == {"/d/a": b"a", "/d/empty": b""}
    cli("import", "-", *options, stdin=export)  # the cluster still has the deleted file's blob, with a TTL
    assert (files_of(fs), len(permanent_blobs(target))) == (FILES, 2)


def test_a_file_is_replaced_only_when_asked_and_a_directory_never(cli, fs, export):
    """Each conflict is reported by its path. Two checkpoints of one name are not mixed."""
    others = {"/model.bin/part": b"p", "/d/a": b"mine", "/d/b": b"b"}
    fs.pipe(others)
    fs.checkpoint("/d", "first")
    problems = json.loads(cli("import", "-", "--json", stdin=export, code=1).stdout)["problems"]
    assert [each["key"] for each in problems] == ["raftfs:/d/a", "raftfs:/model.bin", "raftfs:checkpoints/%2Fd/first"]
    assert files_of(fs) == others | {"/d/empty": b""}
    assert "/model.bin" in cli("import", "-", "--replace", stdin=export, code=1).stderr
    assert files_of(fs) == others | {"/d/a": b"a", "/d/empty": b""}
    fs.restore("/d", "first")
    assert fs.find("/d") == ["/d/a", "/d/empty"]


def test_an_interrupted_import_of_files_is_repeated(cli, target, fs, export, monkeypatch):
    """Until then no file appears, and the content would expire."""

    def interrupt(self):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(FileSystemLoader, "commit", interrupt)
        cli("import", "-", stdin=export, code=1)
    assert (files_of(fs), permanent_blobs(target)) == ({}, [])
    cli("import", "-", stdin=export)
    assert files_of(fs) == FILES


def test_a_file_without_its_content_is_reported(cli, fs, export):
    """The other files are imported."""
    lines = [line for line in export.splitlines(keepends=True) if b"raftfs:blob:" not in line]
    assert "/model.bin" in cli("import", "-", stdin=b"".join(lines), code=1).stderr
    assert files_of(fs) == {"/d/empty": b""}


def test_an_export_from_the_middle_of_a_large_commit_is_completed(cli, target, fs, monkeypatch):
    """Its journal has the rest of the commit."""
    fs.pipe({"/old/a": b"a"})
    exports, complete = [], journal._complete
    with monkeypatch.context() as patch:
        patch.setattr(journal, "STEP_BYTES", 200)
        patch.setattr(journal, "_complete", lambda store: (exports.append(cli("export").stdout), complete(store)))
        with fs.transaction:
            fs.mv("/old", "/new", recursive=True)
            fs.pipe_file("/b", b"b")
    target.call("FLUSHALL")
    cli("import", "-", stdin=exports[0])
    assert files_of(fs) == {"/new/a": b"a", "/b": b"b"}


def test_the_files_of_a_running_cluster_are_merged(cli, target, fs, export):
    """`import redis` also reads a raftkv node, and reports it as one node of a Redis Cluster."""
    cli("import", "-", "--db", 1, stdin=export)
    fs.pipe_file("/report.csv", b"r")
    cli("import", "redis", f"{target.address}/1", "--db", 0, "--replace", code=1)
    assert files_of(fs) == FILES | {"/report.csv": b"r"}


def test_files_are_imported_without_fsspec(target, fs, export):
    """It is an optional dependency."""
    program = "import sys; sys.modules['fsspec'] = None; from raftkv_cli.main import main; main()"
    subprocess.run([sys.executable, "-c", program, "import", "-", "--server", target.address], input=export, check=True)
    assert files_of(fs) == FILES
