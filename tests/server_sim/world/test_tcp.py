"""Simulated TCP fails when, and as, Linux's does. These tests need no installed world."""

import errno
import socket

import pytest

from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER, Process
from tests.server_sim.world.sockets import Socket

PLACE = "192.0.2.2", 7101


@pytest.fixture
def server(monkeypatch):
    """A process that listens at `PLACE`, and keeps its connections in `accepted`."""
    monkeypatch.setattr(NETWORK, "machines", [])
    monkeypatch.setattr(NETWORK, "dropped", set())
    process = Process("server", NETWORK.add_machine(PLACE[0]))
    process.accepted = []
    monkeypatch.setitem(tcp.listeners, (process.machine, PLACE[1]), (process, process.accepted.append))
    return process


def as_client(work):
    """Call `work` with a connected socket that gives up after 5 s, and the client's machine."""
    process = Process("client", NETWORK.add_machine("192.0.2.1"))

    def connect_and_work():
        connection = Socket()
        connection.connect(PLACE)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 5000)
        work(connection, process.machine)

    SCHEDULER.run(process, connect_and_work)


def failure_of(connection):
    """Send something, and return the error number that follows and the seconds until then."""
    began_s = SCHEDULER.now_s
    connection.send(b"ping")
    with pytest.raises(OSError, match="Errno") as raised:
        connection.recv(1)
    return raised.value.errno, round(SCHEDULER.now_s - began_s, 1)


def test_a_killed_process_closes_its_connections(server):
    def work(connection, machine):
        tcp.end_process(server, closes=True)
        assert connection.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            Socket().connect(PLACE)

    as_client(work)


@pytest.mark.parametrize(("back_s", "expected"), [(60, (errno.ETIMEDOUT, 5.0)), (1, (errno.ECONNRESET, 1.4))])
def test_a_vanished_machine_is_noticed_by_a_timeout_or_by_the_next_retransmission(server, back_s, expected):
    def work(connection, machine):
        tcp.end_process(server, closes=False)
        server.machine.address = None
        SCHEDULER.later(back_s, setattr, server.machine, "address", PLACE[0])
        assert failure_of(connection) == expected

    as_client(work)


def test_a_machine_that_has_taken_over_the_address_resets_the_connection(server):
    def work(connection, machine):
        server.machine.address = None
        NETWORK.add_machine(PLACE[0])
        assert failure_of(connection) == (errno.ECONNRESET, 0.0)

    as_client(work)


def test_data_crosses_a_one_way_partition_but_is_never_acknowledged(server):
    def work(connection, machine):
        NETWORK.dropped.add((server.machine, machine))
        assert failure_of(connection) == (errno.ETIMEDOUT, 5.0)
        assert list(server.accepted[0].received) == [b"ping"]

    as_client(work)


def test_packets_keep_their_order_through_a_short_partition(server):
    def work(connection, machine):
        packets = [b"%d" % number for number in range(50)]
        for number, packet in enumerate(packets):
            NETWORK.dropped = {(machine, server.machine)} if 10 < number < 30 else set()
            connection.send(packet)
            SCHEDULER.block(0.0002)
        SCHEDULER.block(1)
        assert list(server.accepted[0].received) == packets

    as_client(work)
