"""One run of the script `locks`. The words after it are the last arguments of `run`."""

from functools import partial
from itertools import cycle, product
from random import Random

import raftkv
from raftkv.coordination.keeper import KeptLease
from tests.server_sim.hosts import Host
from tests.server_sim.locks.beliefs import FREED, RETURNS, Beliefs, require
from tests.server_sim.locks.faults import Faults
from tests.server_sim.locks.grants import Grants
from tests.server_sim.locks.programs import ABANDONED, SLOTS, TAKEN, Program
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER, Fiber, current_process

FORMS = "blocking", "asyncio"
RELIABLE = "jitter", "reset", "revoke", "revoke", "lose_releases"
UNRELIABLE = "slow_replies", "overdue_replies", "delay", "drop", "pause", "revoke"
OF_LEADERS = "restart_leader", "pause_leader", "isolate_leader"
"""These are methods of `Faults`."""
SIZES = (3, 2), (1, 11)
"""Nodes and seconds. A second costs more than twice as much with three nodes."""
TTL_S = 1
DEADLINE_S = 30


class Cluster:
    """The hosts, and the observer of their processes."""

    def __init__(self, root, size):
        self.hosts = [Host(f"n{n}", (), root, NETWORK.add_machine(f"192.0.2.{n}")) for n in range(1, size + 1)]
        self.url = "raftkv://" + ",".join(str(host.client) for host in self.hosts)
        self.on_election = lambda: None
        for host in self.hosts:
            host.settings = {"cluster": {one.name: one.peer for one in self.hosts}}
            host.start(self)

    def leader(self):
        nodes = [host for host in self.hosts if host.node and host.node.is_running and host.node.leader == host.name]
        return max(nodes, key=lambda host: host.node.term, default=None)

    def call(self, *words):
        with raftkv.connect(self.url, timeout=DEADLINE_S) as client:
            return client.execute(*words)

    def logged(self, host, event, fields):
        if event == "role_changed" and fields["role"] == "leader":
            self.on_election()

    def exited(self, host):
        raise RuntimeError(f"{host.name} has stopped: {host.process.errors}")


def run(seed, root, nodes=None, seconds=None):
    """Run the programs against `nodes` nodes, with faults for `seconds`. By default, the seeds take turns."""
    size, length_s = (int(nodes), int(seconds)) if nodes else SIZES[seed % len(SIZES)]
    rng, cluster = Random(f"locks {seed}"), Cluster(root, size)
    if not _wait(lambda: all(host.node and host.node.is_running and host.node.leader for host in cluster.hosts)):
        raise RuntimeError("the cluster does not start")
    beliefs = Beliefs(Grants(cluster.hosts))
    _record_owners(beliefs.owners)
    own_lease = cluster.call("RAFTKV.LEASE.GRANT", 1_000_000)
    for name in (TAKEN, ABANDONED):
        cluster.call("RAFTKV.LOCK.ACQUIRE", name, own_lease)
    SCHEDULER.after_step = beliefs.after_step
    end_s, programs = SCHEDULER.now_s + length_s, []
    faults, fibers = Faults(cluster, programs, beliefs, rng, TTL_S), []

    def disturb(names, first_s, *target):
        SCHEDULER.block(first_s)
        for name in cycle(rng.sample(names, len(names))):  # so that even a short run has each
            if SCHEDULER.now_s >= end_s:
                return
            getattr(faults, name)(*target)
            SCHEDULER.block(0.5 * TTL_S * rng.random())

    # Faults of the leader excuse all programs. So a single node fails only near the end, and only then do any programs
    # have reliable links.
    links = (UNRELIABLE, RELIABLE) if size == 1 else (UNRELIABLE,)
    for number, (names, form) in enumerate(product(links, FORMS)):
        machine = NETWORK.add_machine(f"192.0.2.{100 + number}")
        # Uncontended locks are granted at once, so their replies are the ones that can arrive after a deadline.
        own = [f"{kind}/{number}" for kind in ("Lock", "Lock", "Election")]
        uses = ["Lease", *SLOTS, *own] if names is UNRELIABLE else ["Lock", rng.choice(list(SLOTS)), own[0]]
        uses += [ABANDONED] * (names is RELIABLE and form == "asyncio")
        url = f"{cluster.url}?timeout={3 if names is UNRELIABLE else 1}"
        programs.append(Program(f"p{number}", machine, form, url, TTL_S, ["Lease", TAKEN, *uses], end_s, beliefs, seed))
        fibers.append(Fiber(current_process(), partial(disturb, names, 0, programs[-1])))
    names, share = (OF_LEADERS[:1], 0.95) if size == 1 else (OF_LEADERS, 0.4)
    fibers.append(Fiber(current_process(), partial(disturb, names, share * length_s)))
    cluster.on_election = lambda: [beliefs.reach(program, "new leader") for program in programs]
    _wait(lambda: all(fiber.dead for fiber in fibers) and cluster.leader())
    _finish(cluster, programs, beliefs, own_lease)


def _finish(cluster, programs, beliefs, own_lease):
    """Once the faults have ended, all waiters must be served, and then nothing may be left in the cluster."""
    SCHEDULER.block(TTL_S)
    cluster.call("RAFTKV.LEASE.REVOKE", own_lease)
    has_ended = _wait(lambda: not any(one.working for one in programs))
    require(has_ended, RETURNS, f"{[one.name for one in programs if one.working]} are still waiting")
    for program in programs:
        beliefs.check_place_kept(program, TAKEN)
    _wait(lambda: not beliefs.grants.live_leases)
    require(not beliefs.grants.live_leases, FREED, f"nobody uses the leases {list(beliefs.grants.live_leases)}")


def _wait(probe):
    end_s = SCHEDULER.now_s + DEADLINE_S
    while not (found := probe()) and SCHEDULER.now_s < end_s:
        SCHEDULER.block(0.1)
    return found


def _record_owners(owners):
    keep = KeptLease.__init__

    def recording(lease, backend, lease_id, *others):
        owners[lease_id] = current_process()
        keep(lease, backend, lease_id, *others)

    KeptLease.__init__ = recording
