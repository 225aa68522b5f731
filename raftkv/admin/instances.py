"""Finds the nodes that the host names in a command's --join lead to."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from raftkv.admin.peer_ports import PeerPorts
from raftkv.codec.handshake import Hello
from raftkv.errors import InvalidRequest, Unavailable
from raftkv.net.addresses import Address, await_addresses
from raftkv.server.startup.join import INQUIRY_SECONDS

SEVERAL_ADDRESSES: Final = (
    "If the name lists several addresses for each node, such as IPv4 and IPv6, give the nodes peer *:PORT and "
    "advertise_peer"
)


async def ask_instances(ports: PeerPorts, contacts: Sequence[Address]) -> tuple[dict[str, Hello], dict[str, str]]:
    """Ask every address of `contacts` once. Return the answers by node, and why each other address has given none.

    Raises:
        InvalidRequest: a node refuses the credentials, or two have the same name.
    """
    found: dict[str, Hello] = {}
    silent: dict[str, str] = {}
    for contact in contacts:
        try:
            hosts = await await_addresses(contact.host, INQUIRY_SECONDS)
        except OSError as error:
            hosts, silent[str(contact)] = [], str(error)
        answers = await asyncio.gather(*(ports.hello_at(contact, one) for one in hosts), return_exceptions=True)
        for host, answer in zip(hosts, answers, strict=True):
            if isinstance(answer, Unavailable):
                silent[str(Address(host, contact.port))] = str(answer)
            elif isinstance(answer, BaseException):
                raise answer
            elif found.setdefault(answer.node, answer).peer_address != answer.peer_address:
                raise InvalidRequest(f"two nodes have the name {answer.node}; give each its own")
    return found, silent


def ports_of(ports: PeerPorts, found: Mapping[str, Hello]) -> PeerPorts:
    """Return the nodes that were `found`, at the addresses that they advertise."""
    return ports.at({name: Address.of(found[name].peer_address) for name in sorted(found)})
