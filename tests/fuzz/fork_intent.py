"""Fuzzes the record of a fork. The first byte selects an arbitrary file, or an arbitrary payload in a valid envelope."""

import random
from contextlib import suppress

import msgspec

from raftkv.codec.envelope import wrap
from raftkv.errors import Corrupt
from raftkv.node.repair.fork import INTENT_MAGIC, INTENT_PATH, Intent, load_intent
from raftkv.raft.types import SnapshotMeta
from raftkv.sim.env.disk import SimDisk
from raftkv.storage.identity import Identity
from tests.fuzz.checks import bounded
from tests.fuzz.target import Target


def run(data):
    """Check that loading is bounded, and raises only `Corrupt`."""
    disk = SimDisk(random.Random(1))
    disk.put(INTENT_PATH, data[1:] if data[:1] == b"\0" else wrap(INTENT_MAGIC, 1, data[1:]))

    def load():
        with suppress(Corrupt):
            load_intent(disk)

    bounded(data, load, steps=2_000 + 10 * len(data), peak_bytes=100_000 + 200 * len(data))


def seeds():
    """Return a record as a file and as a payload."""
    payload = msgspec.msgpack.encode(Intent(Identity(b"c" * 16, "test", "n2", 2, 0, ()), SnapshotMeta(6, 1)))
    return [b"\0" + wrap(INTENT_MAGIC, 1, payload), b"\1" + payload]


TARGET = Target("fork_intent", run, seeds)
