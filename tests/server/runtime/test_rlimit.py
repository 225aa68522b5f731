"""Client connections are limited so that the node keeps enough file descriptors for itself."""

import asyncio
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from raftkv.net.loopback import HOST, Ports
from raftkv.server.runtime.event_loop import new_event_loop
from raftkv.server.runtime.rlimit import REFUSED_AT_ONCE, max_client_connections, max_table_files, raise_limit
from tests.server.clients.listeners import start
from tests.server.clients.sink import Sink
from tests.tls.certificates import write_certificates

resource = pytest.importorskip("resource", reason="the system has no such limits")


def test_a_node_takes_no_more_connections_than_it_has_files_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some hundred are left for its state, whatever the settings say."""
    for limit, room in ((1024, 512), (400, 100), (8_192, 5_632), (100_000, 10_000), (resource.RLIM_INFINITY, 10_000)):
        monkeypatch.setattr(resource, "getrlimit", lambda which, limit=limit: (limit, limit))
        assert max_client_connections(10_000) == room
        assert max_table_files() == {1024: 256, 400: 100}.get(limit, 2_048)


@pytest.mark.skipif(sys.platform == "win32", reason="the system has no such limits")
def test_a_node_takes_the_limit_that_it_may_have(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shells begin with a low one; what forbids more is not asked twice."""
    asked: list[tuple[int, int]] = []

    def refuse(which: int, limits: tuple[int, int]) -> None:
        asked.append(limits)
        raise ValueError("not allowed")

    monkeypatch.setattr(resource, "getrlimit", lambda which: (1024, 4096))
    monkeypatch.setattr(resource, "setrlimit", refuse)
    raise_limit()
    assert asked == [(4096, 4096)]


@pytest.mark.skipif(sys.platform == "win32", reason="the system has no such limits")
def test_a_limit_that_is_called_unlimited_is_raised_as_far_as_it_goes(monkeypatch: pytest.MonkeyPatch) -> None:
    """macOS begins with 256, of which few would be left for clients, and refuses what it says that there is."""
    taken: list[int] = []

    def refuse_unlimited(which: int, limits: tuple[int, int]) -> None:
        if limits[0] == resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")
        taken.append(limits[0])

    monkeypatch.setattr(resource, "getrlimit", lambda which: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", refuse_unlimited)
    raise_limit()
    assert taken == [10_240]


def test_those_who_find_no_room_take_few_files() -> None:
    """Clients beyond the limit must not use up the file descriptors that the state store needs."""

    async def main() -> None:
        server, address = await start(Sink(), max_connections=2)
        waiting = [socket.create_connection((address.host, address.port)) for _ in range(200)]
        most = 0
        while server.connections_received + server.connections_rejected < len(waiting):
            await asyncio.sleep(0)
            most = max(most, len(server._accepting) + len(server._all))
        assert most < 3 * REFUSED_AT_ONCE
        for connection in waiting:
            connection.close()
        await server.close()

    with asyncio.Runner(loop_factory=new_event_loop) as runner:  # others accept all who wait by themselves
        runner.run(main())


def test_a_long_log_takes_descriptors_from_the_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every segment stays open."""
    monkeypatch.setattr(resource, "getrlimit", lambda which: (8_192, 8_192))
    assert [max_client_connections(10_000, files) for files in (8, 1_032)] == [5_632, 4_632]


_HOST_PROGRAM = """
import os, resource, sys, raftkv
directory, own, tls, client, peer, admin = sys.argv[1:]
resource.setrlimit(resource.RLIMIT_NOFILE, (512, 512))
files = [open(os.devnull) for _ in range(int(own))]
certificates = dict(tls_ca=f"{tls}/ca.crt", tls_cert=f"{tls}/node.crt", tls_key=f"{tls}/node.key") if tls else {}
with raftkv.Node(directory, client=client, peer=peer, admin=admin, **certificates) as node:
    print("ready", flush=True)
    input()
    node.client.set("key", "value")
    files += [open(os.devnull) for _ in range(128)]
"""


@pytest.mark.long
@pytest.mark.parametrize(("own_files", "tls"), [(0, True), (230, True), (230, False)])
def test_idle_connections_to_all_ports_leave_room_for_the_tables(tmp_path, own_files: int, tls: bool) -> None:
    """Also in a program that has many files of its own."""
    free = Ports.free(1)
    ports = (free.client[0], free.peer[0], free.admin[0])
    certificates = write_certificates(tmp_path / "tls") if tls else ""
    arguments = (tmp_path / "data", own_files, certificates, *(f"{HOST}:{port}" for port in ports))
    command = [sys.executable, "-c", _HOST_PROGRAM, *map(str, arguments)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as host, ExitStack() as idle:
        idle.callback(host.kill)
        assert b"ready\n" in iter(host.stdout.readline, b"")
        for port in ports:
            for _ in range(200 if port == ports[0] else 70):
                idle.enter_context(socket.create_connection((HOST, port), 30))
            last = idle.enter_context(socket.create_connection((HOST, port), 30))
            last.sendall(b"GET / HTTP/1.1\r\n\r\n")
            with suppress(ConnectionError):
                last.recv(1)  # the port has accepted the others too
        host.communicate(b"\n", timeout=60)
        assert host.returncode == 0
