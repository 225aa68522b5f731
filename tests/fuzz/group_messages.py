"""Fuzzes the messages between groups, and the shard service's handling of them on both sides of a split."""

import msgspec

from raftkv.codec.group_messages import GroupMessage, decode_group_message, encode_group_message
from raftkv.errors import ProtocolError
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target
from tests.node.shards.services import splitting


def decode(data: bytes) -> GroupMessage | None:
    """Return the decoded message, or None if it is invalid."""
    try:
        return decode_group_message(data)
    except ProtocolError:
        return None


def run(data: bytes) -> None:
    """Check that a message is either rejected or survives a round trip, and that a node keeps working after it."""
    message = bounded(data, lambda: decode(data), steps=200, peak_bytes=20_000 + 80 * len(data))
    if message is None:
        return
    expect(decode_group_message(encode_group_message(message)) == message, "a message does not survive its encoding")
    for host in splitting():
        host.service.received(message)
        host.run()
        host.service.relay(b"news", b"hello")
        msgspec.json.encode(host.service.status())


def seeds() -> list[bytes]:
    """Return the messages of a split, and a relayed one."""
    parent, child = splitting()
    child.run()
    sent = [*child.sent]
    parent.hear(child)
    sent += parent.sent
    child.hear(parent)
    child.service.relay(b"news", b"hello")
    return [data for _, data in (*sent, *child.sent)]


TARGET = Target("group_messages", run, seeds)
