"""`raftkv import` reads what it is given or says what it is, and `raftkv export` checks its destination."""

import bz2
import gzip
import io
import lzma
import shutil
import subprocess
import tarfile
import zipfile

import pytest

from raftkv.admin.transfer.records import BadFile
from raftkv_cli.polling import wait_until
from tests.cli.data.samples import OLD_RDB, RDB_FILES, TEXTS, records_in
from tests.e2e.redis_data import contents, running_redis
from tests.vectors import VECTORS

DUMPS = sorted((VECTORS / "rdb").glob("*.rdb"))


@pytest.mark.parametrize("module", [gzip, bz2, lzma])
def test_a_compressed_file_is_read(cli, target, tmp_path, module):
    """By its content, from a file or a pipe. A truncated one changes nothing."""
    path = tmp_path / "dump"
    path.write_bytes(module.compress(RDB_FILES[0].read_bytes()))
    assert "compressed" in cli("import", "-", stdin=path.read_bytes()[:-5], code=1).stderr
    assert target.call("DBSIZE") == 0
    assert cli("import", "redis", path).stdout == "copied 6 keys\n"
    assert cli("import", "-", stdin=module.compress(TEXTS["json"].encode("utf-16"))).stdout == "copied 4 keys\n"


def test_only_an_end_mark_may_follow_an_rdb_file():
    """Commands after the snapshot would be lost."""
    data = RDB_FILES[0].read_bytes()
    assert records_in(data + b"0123456789abcdef0123" * 2) == records_in(data)
    for rest in (b"a" * 41, b"*2\r\n$3\r\nDEL\r\n$20\r\n" + b"a" * 20 + b"\r\n"):
        with pytest.raises(BadFile, match="append-only"):
            records_in(data + rest)


def test_old_encodings_are_read():
    """A zipmap with unused bytes and a long value, and scores as text."""
    assert [record.elements for record in records_in(OLD_RDB)] == [
        ((b"f", b"v"), (b"g", b"x" * 300)),
        ((b"a", b"1.5"), (b"b", b"inf"), (b"c", b"-inf")),
    ]


@pytest.mark.long
@pytest.mark.sample(6)
@pytest.mark.skipif(not DUMPS, reason=f"no RDB files at {VECTORS}; set RAFTKV_VECTORS")
@pytest.mark.parametrize("path", DUMPS or [None], ids=lambda path: path and path.stem)
def test_an_rdb_file_is_read_as_redis_reads_it(cli, target, tmp_path, path):
    """The files come from Redis 2.4 to 5.0."""
    shutil.copy(path, tmp_path / "dump.rdb")
    with running_redis(tmp_path) as source:
        wait_until("the file", lambda: b"loading:0" in source.call("INFO", "persistence").split(), 30)
        cli("import", path)
        assert contents(target) == contents(source)


@pytest.mark.long
def test_the_files_of_a_running_redis_are_recognized(cli, target, tmp_path):
    """The base of the append-only directory is refused once it is stale, and has a note wherever it is."""
    with running_redis(tmp_path, "--appendonly", "yes", "--repl-diskless-sync-delay", "0") as source:
        source.call("PING")  # Redis listens before it has created the files
        directory = tmp_path / "appendonlydir"
        [base] = directory.glob("*.rdb")
        assert "append-only" in cli("import", base).stderr
        source.call("SET", "k", "v")
        for path, code in ((tmp_path, 2), (directory, 2), *((each, 1) for each in directory.iterdir())):
            assert "raftkv import redis URL" in cli("import", path, code=code).stderr
        assert "append-only" in cli("import", "-", stdin=base.read_bytes()).stderr
        command = ["redis-cli", "-u", f"redis://{source.address}", "--rdb", "-"]
        assert not cli("import", "-", stdin=subprocess.run(command, capture_output=True, check=True).stdout).stderr
    assert target.call("GET", "k") == b"v"


def archive(name):
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w:gz") as file:
        file.addfile(tarfile.TarInfo(name))
    return data.getvalue()


def zipped():
    with zipfile.ZipFile(data := io.BytesIO(), "w") as file:
        file.writestr("dump.rdb", "")
    return data.getvalue()


OTHER_FILES = {
    "tar -xf": archive("dump.rdb"),
    "consul kv export": archive("meta.json"),
    "unzip": zipped(),
    "zstd -dc": bytes.fromhex("28b52ffd240001000099e9d851"),
    "import pysyncobj": gzip.compress(b"\x80\x02}q\x00."),
    "raftkv shell": b"SET a 1\n",
}


@pytest.mark.parametrize("command", OTHER_FILES)
def test_another_kind_of_file_names_its_command(cli, command):
    """Also inside a compressed file."""
    assert command in cli("import", "-", stdin=OTHER_FILES[command], code=1).stderr


def test_text_is_not_taken_for_an_archive():
    """The signature of tar is in the middle of a file."""
    assert len(records_in(b'{"k": "'.ljust(256) + b'gustar  mucho"}')) == 1


def test_a_backup_is_not_taken_for_keys(cli, target, tmp_path):
    """Its manifest is a JSON object."""
    cli("backup", "create", backup := tmp_path / "backup")
    for path, code in ((backup, 2), (backup / "data.bin", 2), (backup / "manifest.json", 1)):
        assert "raftkv backup restore" in cli("import", path, code=code).stderr
    assert target.call("DBSIZE") == 0


@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("redis://:hunter2@cache.invalid/0", "raftkv import redis"),
        ("cache.invalid:6379/0", "raftkv import redis"),
        ("raftkv://app:hunter2@db.invalid:7001", "raftkv export"),
        ("https://app:hunter2@files.invalid/keys.jsonl", "raftkv import -"),
    ],
)
def test_an_address_is_not_taken_for_a_file(cli, tmp_path, monkeypatch, name, command):
    """The password is not shown."""
    monkeypatch.chdir(tmp_path)
    imported, exported = (cli(verb, name, code=2).stderr for verb in ("import", "export"))
    assert command in imported
    assert "--server" in exported
    assert "hunter2" not in imported + exported
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize("name", ["", ".", "new/", "me@host:/backups/keys"])
def test_an_export_refuses_a_name_that_is_no_local_file(cli, tmp_path, monkeypatch, name):
    """No file is created."""
    monkeypatch.chdir(tmp_path)
    cli("export", name, code=2)
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(
    "name",
    [
        *("keys", "keys.json", "keys.bak", "2026-01-31T10:30", "10:30:00", "./db:7001"),
        *("prod@2026-01-31T10:30:00.jsonl", "keys-2026-01-31:1030"),
    ],
)
def test_an_export_takes_any_ordinary_name(cli, tmp_path, monkeypatch, name):
    """The import reads it."""
    monkeypatch.chdir(tmp_path)
    assert "warning" not in cli("export", name).stderr
    assert cli("import", name).stdout == "copied 0 keys\n"


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["dump.rdb", "keys.CSV", "keys.jsonl.gz", "keys.resp", "me@host:keys", "[::1]:7001", "shop@db1:7001.jsonl"]
)
def test_an_export_to_a_misleading_name_is_written_with_a_warning(cli, target, tmp_path, monkeypatch, name):
    """Scripts for release 0.4.0 use such names, and import them again."""
    monkeypatch.chdir(tmp_path)
    target.call("SET", "key", "value")
    assert "warning" in cli("export", name).stderr
    assert (tmp_path / name).read_bytes() == cli("export").stdout_bytes
    assert cli("import", name, "--replace").stdout == "copied 1 key\n"
