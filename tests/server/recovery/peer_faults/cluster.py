"""The nodes and the backup of one trial, and a model of Raft: a majority that can meet elects its newest voter."""

import asyncio
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

from msgspec import structs

from raftkv.admin import instances
from raftkv.admin.recovery import operation, survey
from raftkv.raft.types import Configuration, EntryId, Member
from raftkv.server.operations import operator_client
from raftkv.server.recovery import backups, beginning, epoch, held, requests
from raftkv.server.recovery.record import Record, Stage, store_record
from raftkv.server.recovery.replacement import STAGING, begin_replacement
from raftkv.server.startup import join
from raftkv.storage.identity import Identity
from tests.server.recovery.peer_faults import nodes
from tests.server.recovery.peer_faults.loop import PROCESS, at_once
from tests.server.recovery.peer_faults.network import Network
from tests.server.recovery.peer_faults.nodes import FIRST_ID, SERVICE, UNIQUE_ID, Data, Node
from tests.server.recovery.peer_faults.rules import Rules

TICK_S = 0.1
BUILD_S = 0.1
BACKUP_S = 0.45
"""How long a new epoch's first backup takes."""


class Cluster:
    def __init__(self, faults):
        self.nodes, self.processes, self.log = {}, [], []
        self.network, self.rules = Network(self, faults), Rules(self)
        self.backup, self.backup_readers = None, None
        """The data in the backup, and the nodes that see it if not all do."""
        self.former_can_elect = True
        self.service = []
        """The nodes that the service's name lists."""
        self._numbers, self._loop, self._backup_due_s = count(1), asyncio.get_running_loop(), {}

    def __iter__(self):
        return iter(self.nodes.values())

    def note(self, text):
        self.log.append(f"{self._loop.time():8.3f} {text}")

    def add(self, name, **options):
        node = Node(self, name, f"192.0.2.{len(self.nodes) + 1}", **options)
        self.nodes[node.host] = node
        return node

    def new_identity(self, name, cluster_id=FIRST_ID, epoch=0, is_standby=False):
        return Identity(
            cluster_id, "c", name, next(self._numbers), 0, (), standby=is_standby, epoch=epoch, root=FIRST_ID
        )

    def create(self, voters, standbys=(), *, writes, backed_up):
        """Give each node in `writes` that many of the cluster's writes, and the backup those that are `backed_up`."""
        identities = {node: self.new_identity(node.name, is_standby=node in standbys) for node in (*voters, *standbys)}
        members = tuple(Member(node.name, identity.incarnation, node.address) for node, identity in identities.items())
        names = tuple(node.name for node in standbys)
        configuration = Configuration(members, tuple(node.name for node in voters), learners=names, standbys=names)

        def data(node, number):
            return Data(identities[node], EntryId(number, 1), configuration, frozenset(range(number)))

        self.backup = data(voters[0], backed_up)
        for node, number in writes.items():
            node.data = data(node, number)
            node.disk.put_data(node.data)

    def install(self, patch):
        """Put the models in the place of the product's transport, clock, threads and stored data."""
        clock = SimpleNamespace(monotonic=self._loop.time, time_ns=lambda: int((1e9 + self._loop.time()) * 1e9))
        patch.setattr(operation, "time", clock)
        patch.setattr(
            operation, "secrets", SimpleNamespace(token_bytes=lambda size: next(self._numbers).to_bytes(size))
        )
        patch.setattr(survey, "READ_BACKUP_S", 3)
        for module in instances, join:
            patch.setattr(module, "await_addresses", self._resolve)
        for module in join, operator_client:
            patch.setattr(module, "open_inquiry", self.network.open_inquiry)
        patch.setattr(requests, "start_in_thread", at_once)
        patch.setattr(beginning, "start_in_thread", self._start_building)
        patch.setattr(beginning, "build_online", self._build)
        patch.setattr(backups, "read_holding", self._read_backup)
        patch.setattr(held, "OsDisk", lambda root: root)
        patch.setattr(held, "load_identity", lambda disk: (data := disk.data()) and data.identity)
        patch.setattr(held, "open_survivor", nodes.open_survivor)
        patch.setattr(held, "listening_before_start", nodes.listening_before_start)

    def _start_building(self, work, name):
        async def build():
            await asyncio.sleep(BUILD_S)
            return work()

        return asyncio.ensure_future(build())

    async def _resolve(self, name, timeout_s):
        return [node.host for node in self.service] if name == SERVICE else [name]

    def _read_backup(self, *arguments):
        return self.backup.holding if self.backup_readers is None or PROCESS.get().host in self.backup_readers else None

    def _build(self, settings, disk, recovery, plan, events, progress, is_stopping):
        node, source = PROCESS.get().host, self.backup if plan.uses_backup else disk.data()
        begun = epoch._begun(recovery, source.configuration)
        identity = self.new_identity(node.name, recovery.id, recovery.epoch)
        sole = Configuration((Member(node.name, identity.incarnation, node.address),), (node.name,))
        begin_replacement(disk)
        disk.put_data(Data(identity, EntryId(plan.highest_index + 1, 2), sole, source.writes), f"{STAGING}/")
        store_record(disk.root / STAGING, Record(begun, Stage.ENTERED))
        return begun, SimpleNamespace(unique_id=UNIQUE_ID.hex(), first_cluster_id=FIRST_ID.hex())

    # Raft.

    def leader_for(self, node):
        """Return the leader through which the empty `node` joins. It does not displace a running namesake."""
        if any(one.is_running and one.name == node.name for one in self):
            return None
        return next((one for one in self if one.leader is one and self.network.connects(one, node)), None)

    def is_backed_up(self, data):
        return self.backup.identity.epoch >= data.identity.epoch

    async def replicate(self):
        while True:
            running = [node for node in self if node.is_running]
            leaders = {}
            for node in sorted(running, key=lambda one: (one.data.last.term, one.data.last, one.leader is one)):
                if self._may_lead(node, running):
                    leaders[node.data.identity.cluster_id] = node
            for node in running:
                leader = leaders.get(node.data.identity.cluster_id)
                if node is leader and node.leader is not node:
                    node.data.last = EntryId(node.data.last.index + 1, node.data.last.term + 1)
                node.leader = leader if leader and self.network.connects(node, leader) else None
            for leader in leaders.values():
                self._lead(leader, [node for node in running if node.leader is leader])
            await asyncio.sleep(TICK_S)

    def _may_lead(self, node, running):
        data = node.data
        members = {
            (one.id, one.incarnation) for one in data.configuration.members if one.id in data.configuration.voters
        }
        voters = [one for one in running if (one.name, one.data.identity.incarnation) in members]
        voters = [one for one in voters if self.network.connects(node, one)]
        return node in voters and 2 * len(voters) > len(members) and (data.identity.epoch or self.former_can_elect)

    def _lead(self, leader, followers):
        """A new node gets the data as a learner, and its place one tick later."""
        for node in followers:
            known = leader.data.configuration
            if not any(one.incarnation == node.data.identity.incarnation for one in known.members):
                self.place(leader, node, "learners")
            elif node.name not in (*known.voters, *known.standbys):
                self.place(leader, node, "standbys" if node.data.identity.standby else "voters")
        data = leader.data
        for node in followers:
            node.data.last, node.data.configuration, node.data.writes = data.last, data.configuration, data.writes
        due_s = self._backup_due_s.setdefault(data.identity.cluster_id, self._loop.time() + BACKUP_S)
        if not self.is_backed_up(data) and self._loop.time() >= due_s:
            self.backup, self.backup_readers = replace(data), None

    def place(self, leader, node, role):
        data, name = leader.data, node.name
        roles = {"voters": ("voters",), "learners": ("learners",), "standbys": ("learners", "standbys")}
        lists = {
            one: tuple(sorted({*getattr(data.configuration, one)} - {name} | ({name} if one in roles[role] else set())))
            for one in roles
        }
        members = {one.id: one for one in data.configuration.members}
        members[name] = Member(name, node.data.identity.incarnation, node.address)
        data.configuration = structs.replace(data.configuration, members=tuple(sorted(members.values())), **lists)
        data.last = EntryId(data.last.index + 1, data.last.term)
        self.rules.placed(data.identity.cluster_id, name, role)
