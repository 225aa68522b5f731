"""Fuzzes the readers of a continuous backup. The first byte selects the layer; those around it get valid checksums."""

import zlib
from contextlib import suppress

import msgspec

from raftkv.backup.continuous import header
from raftkv.backup.continuous.log_segments import (
    ROOT,
    Content,
    Keys,
    LogSegment,
    LogSegmentCodec,
    Point,
    framed,
    parse_name,
)
from raftkv.backup.history.spans import Record
from raftkv.backup.stores.moved import decode_moves
from raftkv.codec.envelope import wrap
from raftkv.errors import BackupError
from raftkv.server.config.overrides import decode_note
from tests.backup.samples import source_of
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target
from tests.kv.driver import empty_store

FILE, PAYLOAD, BODY, NAME, HEADER, MOVED = range(6)
SEGMENT = LogSegment(9, 4, 6, "1" * 16, ROOT)


def _read(layer, data):
    if layer == NAME:
        segment = parse_name(name := data.decode(errors="replace"))
        expect(segment is None or str(segment) == name, "a log segment would be read under another name")
    elif layer == MOVED:
        moves = decode_moves(data) or {}
        expect(all(isinstance(to, str) for to in moves.values()), "a new location is not text")
        expect(all(len(pair) == 2 for pair in decode_note(data).values.values()), "a noted setting is no pair")
    elif layer == HEADER:
        found = header.decode_header(wrap(header.MAGIC, header.FORMAT_VERSION, data))
        expect(found is None or header.decode_header(header.encode_header(found)) == found, "a header has changed")
    else:
        file = data if layer == FILE else framed(bytes(16), 1, data if layer == PAYLOAD else zlib.compress(data, 0))
        with suppress(BackupError):
            records = LogSegmentCodec("log", Keys(None)).decode(SEGMENT, file).records
            expect(
                [record.index for record in records] == [5, 6], "a log segment does not hold the entries of its name"
            )


def run(data):
    """Check that reading raises only `BackupError`, and needs little memory. Deflate expands by at most 1032."""
    layer, rest = int.from_bytes(data[:1]) % 6, data[1:]
    bounded(data, lambda: _read(layer, rest), steps=2_000 + 10 * len(data), peak_bytes=1_000_000 + 50_000 * len(data))


def seeds():
    """Return a valid input for each layer. Stored blocks are the same in every version of zlib."""
    content = Content(Point(4, 7, b"a"), 0, [Record(5, 1, 1, b"x", 8, b""), Record(6, 1, 1, b"y", 9, b"b")])
    body = msgspec.msgpack.encode((f"log/{SEGMENT}", content))
    payload = zlib.compress(body, 0)
    ancestor = header.Ancestor("raftkv-log-00000000-00000000", (9, 6), 6, 10)
    about = msgspec.json.encode(header.Header(source_of(empty_store()), (ancestor,)))
    inputs = (framed(bytes(16), 1, payload), payload, body, str(SEGMENT).encode(), about, b'{"raftkv": "s3://new"}')
    return [bytes([layer]) + data for layer, data in enumerate(inputs)]


TARGET = Target("backup_logs", run, seeds)
