"""Fuzzes the files that `raftkv import` reads: JSON Lines, plain JSON, Consul's and etcd's exports, and RDB."""

import msgspec

from raftkv.admin.transfer.json_lines import to_line
from raftkv.admin.transfer.records import BadFile
from tests.cli.data.samples import OLD_RDB, RDB_FILES, TEXTS, records_in
from tests.fuzz.checks import expect
from tests.fuzz.target import Target


def exported(records):
    return msgspec.json.Encoder().encode_lines([*map(to_line, records)])


def run(data):
    """Check that a file is refused with `BadFile`, or has records that survive an export."""
    try:
        lines = exported(records_in(data))
    except BadFile:
        return
    expect(exported(records_in(lines, "jsonl")) == lines, "a record has changed")


def seeds():
    """Return a file of each format. The RDB files have no checksum, so that changed ones are read."""
    dumps = [path.read_bytes()[:-8] + bytes(8) for path in RDB_FILES]
    return [*(text.encode() for text in TEXTS.values()), *dumps, OLD_RDB]


TARGET = Target("import_files", run, seeds)
