"""Says when a node that joins a cluster opens its client port, and why the cluster may be unable to reach it.

A service's host name lists a newcomer as soon as it runs. Clients go on to the name's next address if a port is closed,
but most of them give up at an error reply.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from typing import Final

from raftkv.net.addresses import Address, is_numeric
from raftkv.net.resolver import RESOLVER
from raftkv.node.assembly import NodeAssembly
from raftkv.raft import Raft
from raftkv.server.admin_port.readiness import Readiness
from raftkv.server.config.settings import NodeSettings
from raftkv.storage.identity import Identity
from raftkv.support.polling import wait_for_event

POLL_SECONDS: Final = 0.02
OUTAGE_SECONDS: Final = 3.0
"""How long the members must report no leader, or refuse the node, before it opens its ports without the data."""


def is_newcomer(identity: Identity, raft: Raft) -> bool:
    """Return whether the node was created to join, and its log does not name it yet."""
    return identity.joins and not (raft.membership.index and raft.view.member(raft.node))


async def wait_until(condition: Callable[[], bool], stop: asyncio.Event) -> bool:
    """Return True once `condition` holds, or False if `stop` is set first."""
    while not (stop.is_set() or condition()):
        await wait_for_event(stop, POLL_SECONDS)
    return not stop.is_set()


async def wait_for_data(node: NodeAssembly, readiness: Readiness, stop: asyncio.Event) -> bool:
    """Wait until the node has caught up, or its status must explain why it cannot. False if `stop` is set first.

    Members without a leader serve no better than this node. A refusal counts only without `voters`, where an operator
    adds each node, and asks it what is wrong.
    """
    replica, answers, led_s = node.replica, node.join.knows_leader, time.monotonic()

    def is_over() -> bool:
        nonlocal led_s
        leader = replica.raft.leader
        is_refused = bool(node.join.refusal) and not replica.kept_voters()
        if leader is not None or not answers or (any(answers.values()) and not is_refused):
            led_s = time.monotonic()
        # A node that awaits `raftkv member replace` has the data, but is not ready.
        health = None if leader is None else node.health.current(leader)
        has_data = health is not None and replica.ready_to_serve and 0 < health.committed <= replica.applied_index
        return has_data or readiness.check().ok or time.monotonic() - led_s >= OUTAGE_SECONDS

    return await wait_until(is_over, stop)


def loopback_advice(settings: NodeSettings, contacts: Iterable[Address]) -> str:
    """Return why `contacts` cannot reach the node, if it advertises loopback and they do not; otherwise empty."""
    own = settings.peer_address
    is_local = own.is_loopback or (settings.advertise_peer is None and _loopback_flags(own) == {True})
    if settings.reader or not is_local or not any(False in _loopback_flags(one) for one in contacts):
        return ""
    return (
        f"{settings.name} advertises the loopback address {own}, which members on other machines cannot reach; give "
        "it an address of this machine on their network as its peer address"
    )


def _loopback_flags(address: Address) -> set[bool]:
    hosts = [address.host] if is_numeric(address.host) else RESOLVER.last_known(address.host)
    return {Address(host, address.port).is_loopback for host in hosts}
