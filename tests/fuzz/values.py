"""Fuzzes the peer messages that follow the handshake, and the router's handling of them.

The first byte of an input selects whether the receiver is the leader, and the rest is one encoded message.
"""

from raftkv.codec.peer_messages import (
    FileInfo,
    ForwardWrites,
    Health,
    PeerMessage,
    Publish,
    Quarantine,
    ReadIndexRequest,
    ReadIndexResponse,
    ReadsRefused,
    SnapshotChunk,
    SnapshotChunkRequest,
    SnapshotDone,
    SnapshotOffer,
    TermRequest,
    TermResponse,
    TransferRequest,
    WritesRefused,
    decode_message,
    encode_message,
    stream_of,
)
from raftkv.errors import ProtocolError
from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.table import Command, encode_commands, parse_request
from raftkv.raft.messages import (
    Append,
    AppendRejected,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    PreVote,
    PreVoteResponse,
    SnapshotRequest,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from raftkv.raft.types import Configuration, Entry, EntryKind, Member, SnapshotMeta, TermConfirmation
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target
from tests.node.router.harness import RouterHarness

_FOR_THE_ROUTER = (ForwardWrites, WritesRefused, ReadIndexRequest, ReadIndexResponse, ReadsRefused, Publish)
SESSION = bytes(range(16))


def decode(data: bytes) -> PeerMessage | None:
    """Return the decoded message, or None if it is invalid."""
    try:
        return decode_message(data)
    except ProtocolError:
        return None


def run(data: bytes) -> None:
    """Check that a message is either rejected or survives a round trip, and that the router can handle it."""
    role, encoded = data[:1], data[1:]
    value = bounded(data, lambda: decode(encoded), steps=200, peak_bytes=20_000 + 80 * len(encoded))
    if value is None:
        return
    again = encode_message(value)
    expect(encode_message(decode_message(again)) == again, "a value does not survive its encoding")
    stream_of(value)
    if isinstance(value, _FOR_THE_ROUTER):
        receive(value, leads=role != b"\1")


def receive(value: PeerMessage, *, leads: bool) -> None:
    """Deliver `value` from n2 to a router that has requests of its own pending."""
    harness = RouterHarness()
    harness.router.open(2, "127.0.0.1:50002")
    harness.do("SUBSCRIBE news", "PSUBSCRIBE n*", connection=2)
    if leads:
        harness.lead()
    else:
        harness.follow("n2")
        harness.router.open(3, "127.0.0.1:50003")
        harness.ask("SET a 1")
        harness.ask("GET a", "SCAN 0", connection=3)
        harness.flush()
    harness.receive("n2", value)
    for _ in range(3):
        harness.commit()
        harness.confirm()
        while harness.replica.slow:
            command, done = harness.replica.slow.pop()
            done(harness.replica.machine.read(command))
        harness.flush()
    expect(not harness.replica.machine.faults, f"a read failed inside: {harness.replica.machine.faults}")


def commands(*lines: bytes) -> bytes:
    """Parse and encode commands."""
    parsed: list[Command] = [parse_request(line.split()) for line in lines]
    return encode_commands(parsed)


def seeds() -> list[bytes]:
    """Return one message of each type, for a leader and for a follower."""
    head = ("n2", "n1", 3, 5)
    meta = SnapshotMeta(9, 2, Configuration((Member("n1", 1, "a:1"),), ("n1",), (), ("n2",), True))
    install = InstallSnapshot(*head, meta)
    group = SessionBatch(0, SESSION, 1, 0, 2, commands(b"SET k v", b"INCR n"))
    question = (int.from_bytes(b"\1" * 6) << 15) + 1  # the id of the test router's first read index request
    values: list[PeerMessage] = [
        PreVote(*head, 4, 8, 2, 1), PreVoteResponse(*head, 4, True, 1), Vote(*head, 8, 2, True),
        VoteResponse(*head, False),
        Append(*head, 8, 2, (Entry(9, 3, EntryKind.BATCH, b"payload"), Entry(10, 3, EntryKind.NOOP, b"")), 8),
        AppendResponse(*head, 9),
        AppendRejected(*head, 8, 7, 2, 7), Heartbeat(*head, 8, 1), HeartbeatResponse(*head, 1), install,
        SnapshotRequest(*head, "lost"),
        TimeoutNow(*head), ForwardWrites(group), WritesRefused(SESSION, 1, "no", "n3"), ReadIndexRequest(1),
        ReadIndexResponse(question, 1, 5), ReadsRefused(question, "no"),
        ReadIndexRequest(2, False, TermConfirmation(2, 1)), TermRequest(3), TermResponse(3, TermConfirmation(2, 1)),
        Health(((8, b"digest"),), 1, 8, None, "c:1", 1, "p:1", 1, "leader", 3, 9, 8, ""), Quarantine(3, "differs"),
        SnapshotOffer("s1", install, (FileInfo("a.sst", 5, 7),)), SnapshotChunkRequest("s1", 0, 0, 5),
        SnapshotChunk("s1", 0, 0, b"12345"),
        SnapshotDone("s1", True), TransferRequest("n2"), Publish(b"news", b"hello", True), Publish(b"news", b"hello"),
    ]  # fmt: skip
    return [b"\0" + encode_message(value) for value in values] + [
        b"\1" + encode_message(value) for value in values[12:17]
    ]


TARGET = Target("values", run, seeds)
