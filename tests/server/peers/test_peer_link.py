"""When a peer is dialed: readers, dormant members, and members at this node's own address."""

import pytest
from msgspec.structs import replace

from raftkv.server.config.settings import Address
from raftkv.server.peers import peer_link
from raftkv.server.peers.peer_connection import CONNECT_SECONDS
from tests.server.journal import Journal
from tests.server.peers.peer_doubles import NOWHERE, Node, chunk, close, facts


@pytest.fixture
def dials(monkeypatch):
    """A journal of (dialer, dialed) for each dial. They follow each other quickly."""
    journal, connect = Journal(), peer_link.Link._connect

    async def record(link, connection, address):
        await connect(link, connection, address)
        journal.add((connection.network.info.node, link.node))

    monkeypatch.setattr(peer_link.Link, "_connect", record)
    monkeypatch.setattr(peer_link, "FIRST_RETRY_SECONDS", 0.001)
    monkeypatch.setattr(peer_link, "LAST_RETRY_SECONDS", 0.001)
    return journal


async def listening(name, **changes):
    node = Node(facts(name, **changes))
    node.network.info = replace(node.network.info, peer_address=str(await node.listen()))
    return node


def reader(**options):
    """Return a reader that cannot be dialed."""
    return Node(facts("n2", is_reader=True, peer_address=str(NOWHERE)), **options)


async def exchange(one, two, number):
    await one.up("n2")
    await two.up("n1")
    for sender, receiver in ((one, two), (two, one)):
        assert sender.network.send(receiver.network.info.node, chunk(number, 300_000))
        await receiver.journal.wait(lambda _, receiver=receiver: len(receiver.values) == number, "the message")


def test_a_reader_needs_only_its_own_connection_and_leaves_no_link(run, dials):
    async def main():
        one, two = await listening("n1"), reader()
        two.network.set_peers({"n1": one.address})
        await exchange(one, two, 1)
        one.network._links["n2"].incoming.end("broken by the test")
        await two.journal.wait(lambda events: ("down", "n1") in events, "the disconnection")
        await exchange(one, two, 2)
        task = one.network._links["n2"]._task
        await close(two)
        await task
        assert (one.network._links, set(dials.events)) == ({}, {("n2", "n1")})
        await close(one)

    run(main())


def test_a_reader_must_prove_the_secret(run):
    async def main():
        one, two = await listening("n1"), reader(secret=b"another secret")
        two.network.set_peers({"n1": one.address})
        await one.refusal("cluster secret")
        assert not one.network.send("n2", chunk(1))
        await close(one, two)

    run(main())


@pytest.mark.parametrize("is_reader", [False, True], ids=["a voter", "another reader"])
def test_a_reader_dials_back_a_node_that_has_moved(run, is_reader):
    async def main():
        one, two = await listening("n1", is_reader=is_reader), await listening("n2", is_reader=True)
        two.network.set_peers({"n1": NOWHERE})
        one.network.set_peers({"n2": two.address})
        await exchange(one, two, 1)
        await close(one, two)

    run(main())


def test_a_dormant_member_is_dialed_seldom_until_it_is_needed(run, dials, monkeypatch):
    monkeypatch.setattr(peer_link, "FIRST_RETRY_SECONDS", 3600.0)
    monkeypatch.setattr(peer_link, "dial_interval_s", lambda is_loopback: 3600.0)

    async def main():
        one = Node(facts("n1"))
        one.network.dial_seldom({"n2"})
        one.network.set_peers({"n2": NOWHERE, "n3": NOWHERE})
        await dials.wait(lambda events: events.count(("n1", "n3")) > 10, "dials to n3")
        assert dials.events.count(("n1", "n2")) == 1
        one.network.dial_seldom(set())
        await dials.wait(lambda events: events.count(("n1", "n2")) > 10, "dials to n2")
        await close(one)

    run(main())


@pytest.mark.parametrize(("host", "dial_s"), [("127.0.0.1", 0), ("192.0.2.1", 0), ("192.0.2.1", CONNECT_SECONDS)])
def test_a_dormant_member_is_dialed_while_a_new_node_at_its_address_listens(run, host, dial_s):
    async def main():
        one = Node(facts("n1"))
        one.network.dial_seldom({"n2"})
        one.network.set_peers({"n2": NOWHERE})
        link = one.network._links["n2"]
        await close(one)
        link.address = Address(host, 1)  # never dialed
        interval_s = peer_link.dial_interval_s(is_loopback=link.address.is_loopback)
        assert dial_s + link._longest_pause_s(dial_s) <= interval_s

    run(main())


@pytest.mark.parametrize("count", [1, 12, 200])
def test_dormant_members_that_never_create_a_cluster_share_one_dial_a_second(run, count):
    async def main():
        one = Node(facts("n1"))
        one.network.dial_seldom({f"n{number}" for number in range(2, count + 2)}, never_create=True)
        one.network.set_peers({"n2": NOWHERE})
        link = one.network._links["n2"]
        await close(one)
        shortest_s = link._longest_pause_s(0) / 2  # the jitter
        assert count / shortest_s <= 1

    run(main())


def test_a_dormant_member_is_dialed_seldom_until_its_address_is_vacated(run, dials, monkeypatch):
    monkeypatch.setattr(peer_link, "OCCUPIED_RETRY_SECONDS", 3600.0)

    async def main():
        one, two = await listening("n1"), await listening("n2")
        one.network.set_peers({"n2": two.address})
        two.network.set_peers({"n1": one.address})
        await exchange(one, two, 1)
        monkeypatch.setattr(peer_link, "FIRST_RETRY_SECONDS", 3600.0)
        one.network.dial_seldom({"n3"})
        one.network.set_peers({"n2": two.address, "n3": two.address, "n4": two.address})
        await dials.wait(lambda events: events.count(("n1", "n4")) > 10, "dials to n4")
        assert dials.events.count(("n1", "n3")) == 1
        await close(two)
        await dials.wait(lambda events: events.count(("n1", "n3")) > 10, "dials to n3")
        await close(one)

    run(main())


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_peer_occupies_an_ip_address_but_no_host_name(run, host):
    async def main():
        one, two = await listening("n1"), await listening("n2")
        address = Address(host, two.address.port)
        two.network.info = replace(two.network.info, peer_address=str(address))
        one.network.set_peers({"n2": address})
        two.network.set_peers({"n1": one.address})
        await exchange(one, two, 1)
        assert one.network.is_occupied(address) == (host == "127.0.0.1")
        await close(one, two)

    run(main())


def test_a_node_at_the_address_of_another_member_warns_once(run, dials):
    async def main():
        one, three = await listening("n1"), await listening("n3")
        for node in (one, three):
            node.network.set_peers({"n2": three.address})
        for count in (10, 20):
            await dials.wait(lambda events, count=count: events.count(("n1", "n2")) > count, "dials to n2")
            three.network._last_warning -= 1
        [warning] = three.logged
        assert "raftkv member remove n2" in warning["reason"]
        assert dials.events.count(("n3", "n2")) == 1
        await close(one, three)

    run(main())


@pytest.mark.parametrize("may_be_gone", [False, True])
def test_a_reused_address_is_no_warning_if_its_member_may_be_gone(run, dials, may_be_gone):
    async def main():
        one, successor = Node(facts("n1")), await listening("n3")
        one.may_be_gone = successor.may_be_gone = lambda node: may_be_gone
        one.network.set_peers({"n2": successor.address})
        await dials.wait(lambda events: len(events) > 2, "dials to n2")
        logged = {event["event"] for event in one.logged + successor.logged}
        assert logged == (set() if may_be_gone else {"peer_unreachable", "peer_refused"})
        assert "is an address wrong" in one.network.dial_failure("n2")
        await close(one, successor)

    run(main())
