"""Reading and checking the files of `raftkv import`."""

import io
import json

import pytest

from raftkv.admin.reporter import SILENT
from raftkv.admin.transfer import json_stream, rdb_file
from raftkv.admin.transfer.records import BadFile, Record, Unsupported
from raftkv.admin.transfer.stream_state import stream_state
from raftkv.kv.rdb.crc64 import crc64
from tests.cli.data.samples import RDB_FILES, TEXTS, records_in


def line(kind, value, **fields):
    return json.dumps({"key": "k", "type": kind, "value": value, **fields}) + "\n"


def values_in(text, form=None):
    return {record.key: record.value for record in records_in(text.encode(), form)}


@pytest.mark.parametrize("form", TEXTS)
def test_a_file_reads_the_same_however_it_was_saved(form, monkeypatch):
    """The encoding, the line ends and the places at which it is split into chunks change nothing."""
    clean = records_in(TEXTS[form].encode())
    assert [(record.key, record.value) for record in clean[:2]] == [(b"app/name", "Zoë".encode()), (b"empty", b"")]
    for encoding, end in (("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-16-be", "\n"), ("utf-8", "\r")):
        assert records_in(TEXTS[form].replace("\n", end).encode(encoding)) == clean
    for size in range(1, 60):
        monkeypatch.setattr(json_stream, "CHUNK_CHARACTERS", size)
        assert records_in(TEXTS[form].encode()) == clean


def test_values_of_a_plain_object_keep_their_json_text():
    """No number is rounded, and names that other formats use are ordinary keys."""
    assert list(values_in(TEXTS["json"]).values())[2:] == [b"12345678901234567890.10", b'{"a":[true,null]}']
    assert values_in('{"header": {}, "key": "a", "value": 1}') == {b"header": b"{}", b"key": b"a", b"value": b"1"}
    assert list(values_in(line("string", "v"), "json")) == [b"key", b"type", b"value"]


@pytest.mark.parametrize(
    "data", [*(text.strip().encode() for text in TEXTS.values()), RDB_FILES[0].read_bytes()], ids=len
)
def test_a_truncated_file_is_refused(data):
    """Even one that ends after a complete line."""
    for size in range(len(data)):
        with pytest.raises(BadFile):
            records_in(data[:size])


@pytest.mark.parametrize(
    ("text", "place"),
    [
        (line("string", "v") + "{", "line 2"),
        (line("string", "v") + line("list", ["v"]), 'line 2, key "k"'),
        (line("string", "v", key="a") + line("string", "v", ttl=5), "line 2"),
        (line("string", "v", ttl=5), "line 1"),
        (line("string", 5), 'line 1, key "k"'),
        (line("string", "v", db=16), 'line 1, key "k"'),
        pytest.param(line("string", "v", key="k" * 1_048_577), "line 1, key", id="long key"),
        (line("text", "v"), 'line 1, key "k"'),
        (line("set", []), 'line 1, key "k"'),
        (line("zset", [["a", "nan"]]), 'line 1, key "k"'),
        (line("stream", [["2-0", ["f", "v"]], ["1-0", ["f", "v"]]]), 'line 1, key "k"'),
        (line("list", ["a"], more=True), 'line 1, key "k"'),
        (line("list", ["a"], more=True) + line("set", ["a"]), 'line 2, key "k"'),
        (line("registry", "v", expires_at_ms=5), 'line 1, key "k"'),
        ('{"a": 1,\n"a": 2}', 'line 2, key "a"'),
        ('{"a": 1,\n}', "line 2: .* comma"),
        ('{"raftkv_export":"begin",}', "line 1: .* comma"),
        ('# keys\n{"a": 1}', "line 1: it begins with '#'"),
        ('{"a": 1,\n"b": NaN}', 'line 2, key "b"'),
        ('{"a": 1,\n"b": "\udce9"}', "line 2"),
        ('[\n{"key": "k", "flags": 0, "value": "a b"}]', 'line 2, key "k"'),
        ('[{"key": "k", "value": "blue"}]', "--format consul"),
    ],
    ids=lambda text: ascii(text[:40]),
)
def test_an_error_names_its_place(text, place):
    """The line, and the key if that is known."""
    with pytest.raises(BadFile, match=place):
        records_in(text.encode(errors="surrogateescape"))


def test_a_sorted_set_member_may_be_longer_than_a_set_member():
    """The file is checked against the limits of the cluster."""
    member = "m" * 1_048_577
    assert len(records_in(line("zset", [[member, 1]]).encode())) == 1
    with pytest.raises(BadFile, match="the limit is 1,048,576"):
        records_in(line("set", [member]).encode())


def test_a_record_may_have_passed_through_another_tool():
    """The letter case of its type and the spelling of its numbers do not matter."""
    assert records_in(line("String", "V", db=2.0, expires_at_ms="5").encode()) == [Record(b"k", b"V", 1, 2, 5)]


def test_several_databases_are_not_merged():
    """--db is for a file with one database."""
    assert records_in(line("string", "v", db=40).encode(), db=3)[0].db == 3
    with pytest.raises(BadFile, match="line 4"):
        records_in(TEXTS["jsonl"].encode(), db=3)


@pytest.mark.parametrize("path", RDB_FILES, ids=lambda path: path.name)
@pytest.mark.parametrize("chunk_bytes", [1, 1000])
def test_the_files_of_real_servers_are_read(path, chunk_bytes, monkeypatch):
    """All were saved after the same commands, of which Redis 7.0 lacks HPEXPIREAT."""
    monkeypatch.setattr(rdb_file, "CHUNK_BYTES", chunk_bytes)
    found = {record.key: record for record in records_in(path.read_bytes())}
    expiry = () if path.stem == "redis-7.0" else (b"4102444800000",)
    assert {key: record.value or sorted(record.elements) for key, record in found.items()} == {
        b"text": b"ab" * 20,
        b"list": [(b"1",), (b"a",)],
        b"set": [(b"a",)],
        b"zset": [(b"a", b"1.5")],
        b"hash": [(b"f", b"1", *expiry), (b"g", b"2")],
        b"stream": [(b"1-1", b"f", b"v")],
    }
    assert found[b"text"].expires_at_ms == 4102444800000
    assert list(stream_state(found[b"stream"]).groups[0].pending) == [(1, 1)]
    with pytest.raises(BadFile, match="checksum"):
        records_in(path.read_bytes().replace(b"text", b"test"))


def test_a_module_key_is_skipped_and_an_unknown_type_is_named():
    """Only a module's values say where they end."""
    data = b"REDIS0012\xf7\x01\x02\x02\x00\x07\x01m\x01\x02\x09\x05\x01x\x0412345678\x00\x00\x01k\x01v\xff" + bytes(8)
    module, string = rdb_file.read_rdb(io.BytesIO(data), SILENT)
    assert (type(module), module.key, string) == (Unsupported, b"m", Record(b"k", b"v"))
    with pytest.raises(BadFile, match='key "m"'):
        records_in(data.replace(b"\x07", b"\x63"))


@pytest.mark.parametrize("split", [0, 3, 700, 2045])
def test_a_checksum_can_be_continued(split):
    """Both short and long parts give the checksum of the whole."""
    data = bytes(range(256)) * 8
    assert crc64(data[split:], crc64(data[:split])) == crc64(data)
