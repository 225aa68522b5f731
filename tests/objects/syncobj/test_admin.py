"""PySyncObj's `syncobj_admin` command against raftkv nodes."""

import socket
import struct
import subprocess
import sys
import threading
import time
import zlib
from pathlib import Path
from typing import Any

import pytest
from pysyncobj.encryptor import HAS_CRYPTO
from pysyncobj.node import TCPNode
from pysyncobj.utility import TcpUtility, UtilityException

from raftkv.objects.syncobj import ReplDict, SyncObj, replicated
from raftkv.objects.syncobj.admin import MAX_REQUESTS
from raftkv.objects.syncobj.signed_pickle import pickled
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, Counter, MakeObject, addresses
from tests.objects.syncobj.membership import all_vote, leader_of

ADMIN = Path(sys.executable).with_name("syncobj_admin")
needs_cryptography = pytest.mark.skipif(not HAS_CRYPTO, reason="the package cryptography is not installed")


def admin(node: SyncObj, *arguments: str) -> str:
    """What the command says when it asks `node`."""
    command = [str(ADMIN), "-conn", str(node.selfNode), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout.strip()


class Versions(SyncObj):
    """Has a method in two versions."""

    @replicated
    def which(self) -> int:
        """The old one."""
        return 0

    @replicated(ver=1)  # type: ignore[no-redef]
    def which(self) -> int:  # noqa: F811 - this is how versions are written
        """The new one."""
        return 1


@pytest.mark.long
def test_the_status_is_that_of_pysyncobj(make: MakeObject) -> None:
    """One line for each key, with nodes named by their addresses."""
    node = make()
    assert node.add(sync=True) == 1
    lines = dict(line.split(": ", 1) for line in admin(node, "-status").splitlines())
    assert set(lines) == set(node.getStatus())
    assert (lines["self"], lines["leader"], lines["state"]) == (str(node.selfNode),) * 2 + ("2",)


@pytest.mark.long
def test_members_come_and_go_by_the_command(make: MakeObject) -> None:
    """As in PySyncObj: a node does not remove itself, nor one that there is not, and nothing is changed where the configuration does not
    let it."""
    places = addresses(2)
    first = make(own=places[0], consumers=[ReplDict()], dynamicMembershipChange=True)
    assert first.add(sync=True) == 1
    second = make(own=places[1], others=places[:1], consumers=[ReplDict()], dynamicMembershipChange=True)
    assert admin(first, "-add", places[1]) == f"SUCCESS ADD {places[1]}"
    assert first.otherNodes == {TCPNode(places[1])}
    wait_until("both vote", lambda: all_vote(first, 2), SECONDS)
    leader = leader_of([first, second])
    [other] = [one for one in (first, second) if one is not leader]
    if "-transfer" in admin(first, "-h"):  # the oldest supported PySyncObj lacks it
        assert admin(other, "-transfer") == "FAIL TRANSFER"
        assert admin(leader, "-transfer", str(other.selfNode)) == f"SUCCESS TRANSFER {other.selfNode}"
    assert admin(first, "-remove", places[0]) == f"FAIL REMOVE {places[0]}"
    assert admin(first, "-remove", places[1]) == f"SUCCESS REMOVE {places[1]}"
    assert not first.otherNodes
    assert admin(first, "-remove", places[1]) == f"FAIL REMOVE {places[1]}"
    fixed = make()
    assert admin(fixed, "-add", places[1]) == "dynamicMembershipChange is disabled"


@pytest.mark.long
def test_the_version_is_set_by_the_command(make: MakeObject) -> None:
    """Where the program has it."""
    node = make(Versions)
    assert node.which(sync=True) == 0
    assert admin(node, "-set_version", "1") == "SUCCESS SET_VERSION 1"
    assert node.which(sync=True) == 1
    assert "version 2 is not available" in admin(node, "-set_version", "2")


@pytest.mark.long
@needs_cryptography
def test_a_cluster_with_a_password_requires_it(make: MakeObject) -> None:
    """No other caller is answered, whatever it asks for."""
    node = make(password="cats and dogs", dynamicMembershipChange=True)
    assert node.add(sync=True) == 1
    assert f"self: {node.selfNode}" in admin(node, "-pass", "cats and dogs", "-status")
    assert admin(node, "-pass", "cats and dogs", "-remove", str(node.selfNode)) == f"FAIL REMOVE {node.selfNode}"
    [place] = addresses(1)
    for wrong in ([], ["-pass", "dogs and cats"]):
        assert admin(node, *wrong, "-status") == "connection lost"
        assert admin(node, *wrong, "-add", place) == "connection lost"
    assert not node.otherNodes


def connected_to(node: Any) -> socket.socket:
    """A connection to the address of `node`."""
    return socket.create_connection((node.selfNode.host, node.selfNode.port), timeout=SECONDS)


def said_to(node: SyncObj, data: bytes) -> bytes:
    """What `node` answers `data`, until it closes the connection."""
    with connected_to(node) as connection:
        connection.sendall(data)
        answer = b""
        try:
            while received := connection.recv(1 << 16):
                answer += received
        except ConnectionResetError:
            pass
        return answer


class Evil:
    """Would end the process that unpickles it."""

    def __reduce__(self) -> tuple[Any, ...]:
        return sys.exit, (1,)


def framed(data: bytes) -> bytes:
    """A message of the utility."""
    packed = zlib.compress(data)
    return struct.pack("=i", len(packed)) + packed


@pytest.mark.long
def test_nothing_that_a_stranger_sends_is_unpickled(make: MakeObject) -> None:
    """Neither the pickle of an object, nor what unpacks to a gigabyte, nor half of a request, does anything but end its connection."""
    node = make()
    assert node.add(sync=True) == 1
    whole = framed(pickled(["status"], 2))
    began_s = time.monotonic()
    for data in (
        framed(pickled(Evil(), 2)),
        framed(pickled(["status", Evil()], 2)),
        framed(b"\x80\x02]" + bytes(10 << 20)),
        framed(b"no pickle"),
        framed(pickled([], 2)),
        whole + whole,
        struct.pack("=i", 1 << 30) + whole[4:],
        struct.pack("=i", -1) + whole[4:],
        b"GET / HTTP/1.1\r\n\r\n",
    ):
        assert said_to(node, data) == b"", data[:40]
    assert time.monotonic() - began_s < 15, "these are refused at once, and not by the deadline"
    assert said_to(node, whole[:-1]) == b"", "the port's deadline for strangers ends it"
    assert node.add(sync=True) == 2


def test_a_request_may_come_byte_by_byte(make: MakeObject) -> None:
    """The network may cut it anywhere."""
    node = make()
    with connected_to(node) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in framed(pickled(["status"], 2)):
            connection.send(bytes([byte]))
        assert connection.recv(4)


@pytest.mark.long
def test_programs_may_use_the_utility(make: MakeObject) -> None:
    """The results have PySyncObj's types, and an unknown command gets an error."""
    node = make()
    status = TcpUtility(timeout=SECONDS).executeCommand(node.selfNode, ["status"])
    assert status["self"] == node.selfNode
    assert TcpUtility(timeout=SECONDS).executeCommand(node.selfNode, ["dance"]) == "there is no command dance"
    with pytest.raises(UtilityException):
        TcpUtility(timeout=SECONDS).executeCommand(node.selfNode, "status")


class Talkative(Counter):
    """Says more of itself than can be told."""

    def getStatus(self) -> dict[str, Any]:  # noqa: N802
        """With something that cannot be pickled."""
        return {**super().getStatus(), "since": lambda: 0}


@pytest.mark.long
def test_a_status_that_cannot_be_sent_does_no_harm(make: MakeObject) -> None:
    """The caller gets the reason, and the node continues."""
    node = make(Talkative)
    assert "local object" in admin(node, "-status")
    assert node.add(sync=True) == 1


class Slow(Counter):
    """Takes its time to say how it is."""

    def __init__(self, own: str | None, others: list[str], **arguments: Any) -> None:
        self.asked = 0
        self.released = threading.Event()
        super().__init__(own, others, **arguments)

    def getStatus(self) -> dict[str, Any]:  # noqa: N802
        """Not before the test lets it."""
        self.asked += 1
        self.released.wait(SECONDS)
        return {"asked": self.asked}


@pytest.mark.long
def test_abandoned_requests_count_towards_the_limit(make: MakeObject) -> None:
    """What it has asked for is under way all the same, and no more of it than there may be. When it is over, others may ask."""
    node = make(Slow)
    assert node.add(sync=True) == 1
    request = framed(pickled(["status"], 2))
    for _ in range(MAX_REQUESTS):
        with connected_to(node) as connection:
            connection.sendall(request)
    wait_until("all are under way", lambda: node.asked == MAX_REQUESTS, SECONDS)
    assert said_to(node, request) == b""
    assert node.asked == MAX_REQUESTS
    node.released.set()
    wait_until("there is room again", lambda: admin(node, "-status") == f"asked: {node.asked}", SECONDS)
