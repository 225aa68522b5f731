"""The start of a node that was restored from a backup, beside the nodes of its former cluster."""

import asyncio
from types import SimpleNamespace

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address
from raftkv.server.startup.restore_guard import RestoreGuard
from raftkv.storage.restore_marks import REFUSED_PATH, RESTORED_PATH, store_mark
from tests.server.recovery.peer_faults.loop import Process
from tests.server.recovery.peer_faults.nodes import FIRST_ID, PEER_PORT
from tests.server_sim.disasters.history import SPARES_CLUSTER, STOPS_MAJORITY

OWN_ID = b"r" * 16


async def _start(cluster, peers, *, spares_leader):
    """Return the restored node's disk, and a list that gets its refusal, once it serves or has refused."""
    node, refusals = cluster.add("n0"), []
    node.trait = "restored"
    identity = cluster.new_identity(node.name, OWN_ID, epoch=1).__replace__(spares_leader=spares_leader)
    store_mark(node.disk, RESTORED_PATH, OWN_ID, FIRST_ID.hex())
    own = node.hello().__replace__(cluster_id=OWN_ID, epoch=1)
    network = SimpleNamespace(host=SimpleNamespace(is_sharded=bool), handshake=lambda name: SimpleNamespace(own=own))
    guard = RestoreGuard(node.settings, node.disk, identity, network, refusals.append, node)

    async def consult():
        try:
            await guard.consult([Address(one.host, PEER_PORT) for one in peers], 0.1, asyncio.Event())
        except InvalidSettings as error:
            refusals.append(error)

    cluster.rules.answering = set()
    cluster.processes.append(process := Process(node))
    await process.spawn(consult())
    silent = {one.address for one in peers if one not in cluster.rules.answering}
    cluster.rules.require(refusals or silent == {*guard.unconfirmed}, SPARES_CLUSTER, "a silent peer is not reported")
    return node.disk, refusals


async def restored_beside_majority(cluster, operator):
    """The cluster survives the failure of one node, so the restored node must never serve."""
    former = [cluster.add(name) for name in ("n1", "n2", "n3")]
    cluster.create(former, writes=dict.fromkeys(former, 9), backed_up=5)
    former[-1].trait = "last"
    await operator.start(*former)
    _, refusals = await _start(cluster, former, spares_leader=True)
    is_working = sum(one in cluster.rules.answering and not one.was_wiped for one in former) > 1
    cluster.rules.require(refusals or not is_working, SPARES_CLUSTER, "it serves beside a working cluster")


async def restored_beside_leader(cluster, operator):
    """The cluster works, and its only voter is out of reach at first. The restored node must stop for good."""
    n1 = cluster.add("n1")
    cluster.create([n1], writes={n1: 9}, backed_up=5)
    n1.trait = "distant"
    await operator.start(n1)
    cluster.network.sides = {n1: "far"}
    disk, refusals = await _start(cluster, [n1], spares_leader=True)
    cluster.network.sides = {}
    has_stopped = await operator.wait(lambda: n1.was_wiped or (refusals and disk.exists(REFUSED_PATH)))
    cluster.rules.require(has_stopped and not n1.is_superseded, SPARES_CLUSTER, "it serves beside a working cluster")


async def restored_as_replacement(cluster, operator):
    """The node was restored to replace the cluster, whose nodes must stop."""
    former = [cluster.add("n1"), cluster.add("n2")]
    cluster.create(former, writes=dict.fromkeys(former, 9), backed_up=5)
    await operator.start(*former)
    _, refusals = await _start(cluster, former, spares_leader=False)
    have_stopped = await operator.wait(lambda: all(one.is_superseded or one.was_wiped for one in former))
    cluster.rules.require(have_stopped and not refusals, STOPS_MAJORITY, "the former cluster still runs")
