"""Fuzzes the founder record. The first byte selects an arbitrary file, or an arbitrary payload in a valid envelope."""

import random

import msgspec

from raftkv.codec.envelope import wrap
from raftkv.sim.env.disk import SimDisk
from raftkv.storage.founder_record import (
    FOUNDER_MAGIC,
    FOUNDER_PATH,
    FounderRecord,
    load_founder_record,
    store_founder_record,
)
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target


def run(data):
    """Check that loading never raises, and that a loaded record survives a round trip."""
    disk = SimDisk(random.Random(1))
    disk.put(FOUNDER_PATH, data[1:] if data[:1] == b"\0" else wrap(FOUNDER_MAGIC, 1, data[1:]))
    bounded(data, lambda: load_founder_record(disk), steps=2_000 + 10 * len(data), peak_bytes=100_000 + 200 * len(data))
    if (record := load_founder_record(disk)) is not None:
        store_founder_record(disk, record)
        expect(load_founder_record(disk) == record, "a record has changed")


def seeds():
    """Return a record as a file and as a payload."""
    payload = msgspec.msgpack.encode(FounderRecord(("n1", "n2"), contested=True))
    return [b"\0" + wrap(FOUNDER_MAGIC, 1, payload), b"\1" + payload]


TARGET = Target("founder", run, seeds)
