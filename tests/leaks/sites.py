"""Each way of running a node, with a short program that visits it."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial

import raftkv
from raftkv import Node, aio
from raftkv.objects.syncobj import SyncObjConf
from tests.e2e.cluster import Cluster
from tests.growth import growing
from tests.objects.syncobj.conftest import Counter, addresses
from tests.waiting import DEADLINE_SECONDS, wait_until


@dataclass
class Site:
    """`visit(peer)` runs a program, which may use that new peer address. `pids` and `log` are of other processes."""

    visit: Callable[[str], None]
    members: Callable[[], object]
    pids: Sequence[int] = ()
    log: Callable[[], str] = str


def new_node(directory=None, **settings):
    return Node(directory, **{"client": None, "peer": addresses(1)[0], "timeout": DEADLINE_SECONDS, **settings})


def members_of(status):
    return {node.name: node.membership for node in status.nodes}


def use(source):
    """Use the features that start threads or open connections."""
    items = raftkv.ReplicatedDict(source, "items")
    with items.on_change(lambda change: None), raftkv.Lock(source, "lock") as lock:
        lock.transact(lambda t: items.using(t).modify("visits", lambda n: n + 1, 0), timeout=DEADLINE_SECONDS)
    assert items["visits"]
    if isinstance(source, Node):
        asyncio.run(aio.ReplicatedCounter(source, "visits").add())


def as_client(host, peer):
    with raftkv.connect(f"raftkv://{host.client}", timeout=DEADLINE_SECONDS) as client:
        use(client)


def as_standby(host, peer):
    with new_node(name=f"visitor-{peer.partition(':')[2]}", peer=peer, join=host.peer, standby=True) as node:
        use(node)


@contextmanager
def commands(visitor, directory):
    with Cluster(directory) as cluster:
        cluster.wait_until_settled()
        yield Site(
            partial(visitor, cluster.status().nodes[0]),
            lambda: members_of(wait_until("the status", cluster.status)),
            [cluster.process(name).pid for name in cluster.names],
            lambda: "".join(map(cluster.log, cluster.names)),
        )


@contextmanager
def embedded(visitor, directory):
    with new_node(directory / "data", client=addresses(1)[0]) as node:
        yield Site(partial(visitor, node.status().nodes[0]), lambda: members_of(node.status()))


@contextmanager
def shared(directory):
    attach = partial(new_node, directory / "data", shared=True, peer=addresses(1)[0])

    def visit(peer):
        with attach() as guest:
            use(guest)

    with attach() as host:
        yield Site(visit, lambda: members_of(host.status()))


@contextmanager
def restarted(directory, has_disk=False, **settings):
    """Each visit replaces the node with a new one."""
    if "backup_log_ms" in settings:
        (directory / "backups").mkdir()
        settings["backup_to"] = directory / "backups"
    create = partial(new_node, directory / "data" if has_disk else None, peer=addresses(1)[0], **settings)

    def visit(peer):
        nonlocal node
        use(node)
        stack.close()
        node = stack.enter_context(create())

    with ExitStack() as stack:
        node = stack.enter_context(create())
        yield Site(visit, lambda: members_of(node.status()))


@contextmanager
def rejoining(directory, **settings):
    [peer] = addresses(1)
    with (
        new_node(directory / "host", peer=peer, **growing(directory / "host")),
        restarted(directory, name="n2", join=peer, **settings) as site,
    ):
        yield site


@contextmanager
def counter(own, others, **conf):
    created = Counter(own, others, conf=SyncObjConf(dynamicMembershipChange=True, **conf))
    try:
        yield created
    finally:
        created.destroy_synchronous()


@contextmanager
def syncobjs(directory, is_reader):
    """Three voters and a reader. Each visit replaces the reader, or restarts a voter."""
    voters = addresses(3)

    def create(own):
        return counter(own, voters, journalFile=own and str(directory / f"journal-{voters.index(own)}"))

    def visit(peer):
        visiting.close()
        visiting.enter_context(create(visitor)).add(sync=True, timeout=DEADLINE_SECONDS)

    visitor, staying = (None, voters[2]) if is_reader else (voters[2], None)
    with create(voters[0]) as first, create(voters[1]), create(staying), ExitStack() as visiting:
        yield Site(visit, lambda: members_of(first._SyncObj__engine.member.node.status()))


SITES = {
    "commands and clients": partial(commands, as_client),
    "commands and standbys": partial(commands, as_standby),
    "embedded and clients": partial(embedded, as_client),
    "embedded and standbys": partial(embedded, as_standby),
    "shared": shared,
    "ephemeral": restarted,
    "durable": partial(restarted, has_disk=True),
    "ephemeral voter": rejoining,
    "durable standby": partial(rejoining, has_disk=True, standby=True),
    "continuous backup": partial(restarted, has_disk=True, backup_log_ms=200, restore_if_empty=True),
    "take_over": partial(restarted, has_disk=True, backup_log_ms=200, restore_if_empty=True, take_over=True),
    "syncobj voter": partial(syncobjs, is_reader=False),
    "syncobj reader": partial(syncobjs, is_reader=True),
}
