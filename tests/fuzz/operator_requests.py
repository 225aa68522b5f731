"""Fuzzes an operator's messages, and the record that a node keeps of a recovery. The first byte selects which."""

import random
from contextlib import suppress

import msgspec

from raftkv.codec.envelope import wrap
from raftkv.codec.operator_requests import (
    CheckBootstrap,
    DeclareLost,
    Description,
    Hold,
    Recover,
    decode_operator_message,
    encode_operator_message,
)
from raftkv.codec.recovery import BackupChoice, Holding, Plan, Reach, Recovery, Seen
from raftkv.errors import Corrupt, ProtocolError
from raftkv.server.recovery.record import MAGIC, RECORD_PATH, VERSION, Record, Stage, load_record
from raftkv.sim.env.disk import SimDisk
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target


def run(data):
    """Check that decoding is bounded and raises only its own error, and that a message survives a round trip."""
    disk = SimDisk(random.Random(1))
    disk.put(RECORD_PATH, wrap(MAGIC, VERSION, data[1:]))

    def decode():
        if data[:1] == b"\0":
            with suppress(Corrupt):
                load_record(disk)
            return None
        with suppress(ProtocolError):
            return decode_operator_message(data[1:])

    message = bounded(data, decode, steps=2_000 + 10 * len(data), peak_bytes=100_000 + 200 * len(data))
    if message is not None:
        expect(
            decode_operator_message(encode_operator_message(message)) == message, "a message changes in its encoding"
        )


def seeds():
    """Return a record, four requests and a reply."""
    reach = Reach(1, 2, 3)
    recovery = Recovery(b"r" * 16, 2, 1_000, "n1", {"n1": "a:1", "n2": "b:1"}, ("n3",), absent={"n3": "c:1"})
    plan = Plan({"n1": Seen(7, reach)}, 3, BackupChoice("s3://backups/raftkv", at_place=(3, None)), True, {"n3": "c:1"})
    messages = (
        Hold(recovery, Seen(7, reach)),
        Recover(recovery, plan),
        CheckBootstrap(recovery.peers, False),
        DeclareLost(recovery.id, ("n2",)),
        Description("n1", b"c" * 16, Holding(b"c" * 16, b"c" * 16, b"f" * 16, reach), recovery=recovery),
    )
    record = msgspec.msgpack.encode(Record(recovery, Stage.HELD, plan))
    return [b"\0" + record, *(b"\1" + encode_operator_message(one) for one in messages)]


TARGET = Target("operator_requests", run, seeds)
