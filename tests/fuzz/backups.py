"""Fuzzes the reader of backups. The first byte selects the layer; the layers around it get valid checksums."""

import io
import struct
import zlib
from contextlib import suppress

import msgspec

from raftkv.backup.full.manifest import Manifest, decode_file, encode_body, encode_file
from raftkv.backup.full.pages import decode_page, frame, unframe
from raftkv.errors import BackupError
from tests.backup.samples import source_of
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target
from tests.kv.driver import empty_store

MANIFEST, BODY, DATA, PAYLOAD, PAGE = range(5)


def _read_manifest(data):
    manifest = decode_file(data).manifest
    expect(decode_file(encode_file(encode_body(manifest), "")).manifest == manifest, "a manifest has changed")
    expect(manifest.source.created.year >= 1970, "a manifest's time cannot be shown")


def _read_data(data):
    for page in unframe(io.BytesIO(data).read, len(data), None):
        keys = list(decode_page(page))
        expect(keys and keys == sorted(keys), "a page is empty or out of order")


def _read(layer, data):
    with suppress(BackupError):
        if layer in (MANIFEST, BODY):
            _read_manifest(data if layer == MANIFEST else encode_file(data, ""))
        elif layer == PAYLOAD:
            fields = struct.pack("<II", len(data), zlib.crc32(data))
            _read_data(fields + struct.pack("<I", zlib.crc32(fields)) + data)
        else:
            _read_data(data if layer == DATA else frame(0, data, None))


def run(data):
    """Check that reading raises only `BackupError`, and needs little memory. Deflate expands by at most 1032."""
    layer, rest = int.from_bytes(data[:1]) % 5, data[1:]
    bounded(data, lambda: _read(layer, rest), steps=2_000 + 10 * len(data), peak_bytes=1_000_000 + 50_000 * len(data))


def seeds():
    """Return a valid input for each layer. Stored blocks are the same in every version of zlib."""
    source = source_of(empty_store())
    body = encode_body(Manifest(source=source, scheduled=True, rows=2, data_bytes=9, data_sha256="0" * 64, salt=None))
    page = msgspec.msgpack.encode([b"a", b"1", b"b", b""])
    payload = zlib.compress(page, 0)
    fields = struct.pack("<II", len(payload), zlib.crc32(payload))
    inputs = (encode_file(body, ""), body, fields + struct.pack("<I", zlib.crc32(fields)) + payload, payload, page)
    return [bytes([layer]) + data for layer, data in enumerate(inputs)]


TARGET = Target("backups", run, seeds)
