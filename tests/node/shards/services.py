"""Shard services on real state machines. The test applies their proposals and delivers their messages."""

from random import Random
from types import SimpleNamespace

from structlog.testing import CapturingLogger

from raftkv.codec.group_messages import decode_group_message, encode_group_message
from raftkv.codec.peer_messages import Health
from raftkv.kv.acl.users import UserTable
from raftkv.kv.shards import steps
from raftkv.kv.shards.state import Group, GroupMember
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.shards.local_group import ShardContext
from raftkv.node.shards.service import ShardService
from raftkv.raft import Role
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, Member
from raftkv.support.slots import HOME
from tests.kv.shards.machines import CUT, Machine, enabled


class Host:
    """The replica, the proposer and the runtime of the first of `voters`. The node nK has incarnation K."""

    ready_to_serve = True
    log_is_applied = False
    stays_single = ""
    term = 1

    def __init__(self, driver, voters=("n1",), standbys=(), *, leads=True, epoch=0, cluster_id=b""):
        self.driver, self.machine, self.node = driver, driver.machine, voters[0]
        self.role, self.leader = (Role.LEADER, self.node) if leads else (Role.FOLLOWER, voters[-1])
        members = tuple(Member(name, int(name[1:]), f"{name}:1") for name in (*voters, *standbys))
        configuration = Configuration(members, voters, learners=standbys, standbys=standbys)
        self.peers = {one.id: SimpleNamespace(counts=True, match=1000) for one in members[1:]}
        self.health = {one.id: Health((), 0, 1000, None, f"{one.id}:2", incarnation=one.incarnation) for one in members}
        self.raft = SimpleNamespace(
            node=self.node,
            incarnation=members[0].incarnation,
            leader=self.leader,
            configuration=configuration,
            view=View(configuration),
            progress=lambda: self.peers,
            committed=1000,
            membership=SimpleNamespace(index=1),
            log=SimpleNamespace(begin=SimpleNamespace(index=1)),
        )
        self.versions = SimpleNamespace(log_is_known=True, applied=MACHINE_VERSION, dispensable=tuple)
        self.events, self.users = CapturingLogger(), UserTable()
        self.proposed, self.sent, self.changes, self.dismissals = [], [], [], []
        self.propose_change = self.changes.append
        context = ShardContext(
            epoch=epoch,
            cluster_id=cluster_id,
            peer_address=f"{self.node}:1",
            log=lambda: self,
            users=lambda: self.users,
            health=self.health.get,
            send=lambda address, message: self.sent.append((address, encode_group_message(message))) or True,
            dismiss=self.dismissals.append,
            wake=lambda: None,
            monotonic_ms=lambda: driver.now_ms,
            rng=Random(1),
        )
        self.service = ShardService(self, context)

    @property
    def applied_index(self):
        return self.machine.applied_index

    def notify_commit(self, node, index):
        """There are no followers."""

    def clock_ms(self, now_ms):
        return now_ms

    def propose_step(self, step, now_ms):
        self.proposed.append(step)
        return self.applied_index + len(self.proposed)

    def run(self, elapsed_ms=0):
        """Let time pass, and apply all that the service proposes. Return the types of those steps."""
        self.driver.now_ms += elapsed_ms
        applied = []
        for _ in range(10):
            self.service.advance(self.driver.now_ms)
            if not self.proposed:
                return applied
            applied.append(type(self.proposed[0]))
            self.driver.step(self.proposed.pop(0))
        raise AssertionError(f"the service does not stop proposing: {applied}")

    def take(self, node):
        """Return the messages for `node`, and lose all others."""
        messages = [decode_group_message(data) for address, data in self.sent if address == f"{node}:1"]
        self.sent.clear()
        return messages

    def hear(self, sender):
        """Receive what `sender` has sent, and `run`."""
        for message in sender.take(self.node):
            self.service.received(message)
        return self.run()


def replica_of(host, entries):
    """Return a state machine that has applied the first `entries` of the log of `host`."""
    driver = Machine()
    driver.follow(host.driver.log[:entries])
    driver.now_ms = host.driver.now_ms
    return driver


def splitting():
    """Return the leaders of a parent that has applied CUT, and of its waiting child."""
    parent = Host(enabled(), standbys=("n4",))
    parent.driver.step(CUT)
    driver = replica_of(parent, None)
    driver.step(steps.Fork("child", Group(HOME, (GroupMember("n1", 1, "n1:1", "n1:2"),), True)))
    return parent, Host(driver, ("n4", "n5"))


def split():
    """Return both leaders after the split. Each has heard the other's report."""
    parent, child = splitting()
    child.run()
    for _ in range(3):
        parent.hear(child)
        child.hear(parent)
    return parent, child
