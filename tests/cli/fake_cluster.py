"""A fake leader for the cluster client. It handles HELLO, COMMAND and sessions; the test handles the rest."""

from collections.abc import Callable

import msgspec

from raftkv.codec.status import ClusterStatus, NodeStatus
from tests.cli.fake_node import FakeNode, bulk

COMMANDS = {
    b"get": b"readonly", b"scan": b"readonly", b"set": b"write", b"del": b"write", b"incrby": b"write", b"blpop": b"blocking",
    b"ping": b"fast", b"publish": b"pubsub", b"multi": b"fast", b"exec": b"fast", b"subscribe": b"pubsub",
}  # fmt: skip

Answering = Callable[[list[bytes]], bytes | None]
"""Maps a command to its encoded reply. None closes the connection."""


def transferring(successor: str | None = "n2") -> Answering:
    """Return a handler that says OK to everything, and whose leader is n1 before RAFTKV.TRANSFER, then `successor`."""
    leaders = ["n1"]

    def answer(request: list[bytes]) -> bytes:
        if request[0] == b"RAFTKV.TRANSFER":
            leaders.append(successor)
        nodes = [NodeStatus(name, "follower") for name in ("n1", "n2", "n3")]
        status = msgspec.json.encode(ClusterStatus("c", leaders[-1], 1, nodes))
        return bulk(status) if request[0] == b"RAFTKV.STATUS" else b"+OK\r\n"

    return answer


def answering(handler: Answering) -> FakeNode:
    """Return a fake leader that passes commands to `handler`, without their RAFTKV.ONCE wrapper."""

    def answer(request: list[bytes]) -> bytes | None:
        match [request[0].upper(), *request[1:]]:
            case [b"HELLO", protocol, *_]:
                mark = b"%1" if protocol == b"3" else b"*2"
                return mark + b"\r\n" + bulk(b"role") + bulk(b"master")
            case [b"COMMAND"]:
                rows = [b"*3\r\n" + bulk(name) + b":-1\r\n*1\r\n+%b\r\n" % flag for name, flag in COMMANDS.items()]
                return b"*%d\r\n" % len(rows) + b"".join(rows)
            case [b"RAFTKV.SESSION", _]:
                return b"+OK\r\n"
            case [b"RAFTKV.ONCE", _, _, _, *command]:
                return handler(command)
            case _:
                return handler(request)

    return FakeNode(answer)
