"""Fuzzes both sides of the peer handshake.

An input is four messages: two for the acceptor and two for the dialer. The nonces are fixed, so exactly one
conversation succeeds, and it is among the seeds. So are those in which an offer to encrypt has been removed.
"""

import msgspec

from raftkv.codec.frames import FrameDecoder, Payload
from raftkv.codec.handshake import KIND_HANDSHAKE, MAX_HANDSHAKE_BYTES, PROTOCOL_VERSION, Handshake, Hello
from tests.fuzz.checks import Recipe, bounded, expect, piece
from tests.fuzz.target import Target

SECRET = b"a secret of the fuzz"


def hello(node: str, nonce: int) -> Hello:
    """Return the Hello of `node`."""
    return Hello(PROTOCOL_VERSION, b"cluster", node, 5, 1, 0, "127.0.0.1:1", "127.0.0.1:2", bytes([nonce]) * 32)


def sides() -> tuple[Handshake, Handshake]:
    """Return a dialer n2 and an acceptor n1."""
    return Handshake(hello("n2", 2), SECRET, "n1", lambda _: None), Handshake(
        hello("n1", 1), SECRET, None, lambda _: None
    )


def payloads(sent: bytes) -> list[bytes]:
    """Return the payloads of the frames in `sent`."""
    return [payload.data for payload in FrameDecoder(MAX_HANDSHAKE_BYTES).feed(sent)]


def without_offer(encoded: bytes) -> bytes:
    """Return the Hello `encoded` without its last field, the offer to encrypt."""
    return msgspec.msgpack.encode(msgspec.msgpack.decode(encoded)[:-1])


def conversation(first=bytes, second=bytes) -> tuple[list[bytes], list[bytes], bytes | None]:
    """Return the messages that the acceptor and the dialer receive, and the key. The functions change the two Hellos."""
    dialer, acceptor = sides()
    acceptor.begin(encrypts=True)

    def answer(side: Handshake, message: bytes) -> bytes:
        return b"".join(payloads(side.receive(Payload(KIND_HANDSHAKE, 0, 0, message))))

    opening = first(*payloads(dialer.begin(encrypts=True)))
    reply = second(answer(acceptor, opening))
    proof = answer(dialer, reply)
    return [opening, proof], [reply, answer(acceptor, proof)], acceptor.key


_TO_ACCEPTOR, _TO_DIALER, _KEY = conversation()


def run(data: bytes) -> None:
    """Check that only the secret authenticates, that encryption stays on, that replies are bounded, and that a refusal is final."""
    recipe = Recipe(data)
    first, second = recipe.piece(), recipe.piece()
    third, fourth = recipe.piece(), recipe.piece()
    dialer, acceptor = sides()
    dialer.begin(encrypts=True)
    acceptor.begin(encrypts=True)
    bounded(
        data, lambda: talk(acceptor, [first, second], _TO_ACCEPTOR), steps=3000, peak_bytes=100_000 + 30 * len(data)
    )
    talk(dialer, [third, fourth], _TO_DIALER)


def talk(side: Handshake, messages: list[bytes], honest: list[bytes]) -> None:
    """Feed `messages` to `side`, which may authenticate its peer only if they equal `honest`."""
    for message in messages:
        refused = side.refusal is not None
        answer = side.receive(Payload(KIND_HANDSHAKE, 0, 0, message))
        expect(len(answer) <= MAX_HANDSHAKE_BYTES + 16, f"an answer has {len(answer)} bytes")
        for sent in payloads(answer):
            expect(len(sent) <= MAX_HANDSHAKE_BYTES, "an answer is too large for the other side")
        if refused:
            expect(side.refusal is not None, "a refusal is taken back")
    if side.peer is not None:
        expect(messages == honest, "a stranger got in")
        expect(side.peer.node in ("n1", "n2"), "another name was proved")
        expect(side.key is not None and side.key == _KEY, "the two sides do not encrypt with one key")
    else:
        expect(side.key is None, "there is a key without a proof")


def seeds() -> list[bytes]:
    """Return the successful conversation and parts of it."""
    whole = b"".join(map(piece, (*_TO_ACCEPTOR, *_TO_DIALER)))
    refuse = piece(b"\x92\x33\xa3why")
    changes = (without_offer, bytes), (bytes, without_offer), (without_offer, without_offer)
    downgrades = [b"".join(map(piece, (*one, *other))) for one, other, _ in (conversation(*pair) for pair in changes)]
    return [whole, *downgrades, piece(_TO_ACCEPTOR[0]), refuse * 4, piece(b"") * 2 + piece(_TO_DIALER[0]) + refuse]


TARGET = Target("handshake", run, seeds)
