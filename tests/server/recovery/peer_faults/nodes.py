"""A node: the product's `RecoveryRequests` on a simulated disk, and a model in place of the log, the state and Raft."""

import asyncio
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from random import Random
from types import SimpleNamespace

from raftkv.codec.handshake import NONCE_BYTES, PROTOCOL_VERSION, Hello
from raftkv.codec.origin import Origin
from raftkv.codec.recovery import Holding, Reach
from raftkv.raft import Role
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, EntryId
from raftkv.server.config.settings import Address, Contacts, NodeSettings
from raftkv.server.peers.operator_requests import OperatorRequests
from raftkv.server.recovery.record import Stage, load_record
from raftkv.server.recovery.requests import RecoveryRequests
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.storage.disk import replace_file
from raftkv.storage.identity import Identity
from raftkv.storage.wal.hard_state import HARD_STATE_PATH
from raftkv.support.polling import wait_for_event
from tests.server.recovery.peer_faults.loop import PROCESS, Process

SECRET, UNIQUE_ID, FIRST_ID = b"the secret of the simulated cluster", b"f" * 16, b"0" * 16
PEER_PORT, SERVICE = 7101, "service.test"
REOPEN_S, SEARCH_S = 0.01, 0.5
_MACHINE = SimpleNamespace(
    unique_id=UNIQUE_ID, clock_ms=0, shards=None, settings=SimpleNamespace(backup_to=""), offsets=None
)


@dataclass
class Data:
    """What a directory or the backup holds. `writes` are the acknowledged ones among it."""

    identity: Identity
    last: EntryId
    configuration: Configuration
    writes: frozenset

    @property
    def holding(self):
        reach = Reach(self.identity.epoch, self.last.term, self.last.index)
        return Holding(self.identity.cluster_id, FIRST_ID, UNIQUE_ID, reach)


class Disk(SimDisk):
    """One of its files names the modelled data, so that the product's code moves that and sets it aside."""

    def __init__(self):
        super().__init__(Random(0))
        self.root, self._data = _Root(self, ""), []

    def touch(self, path):
        pass

    def put_data(self, data, directory=""):
        self._data.append(data)
        replace_file(self, directory + HARD_STATE_PATH, b"%d" % (len(self._data) - 1))

    def data(self, directory=""):
        path = directory + HARD_STATE_PATH
        return self._data[int(self.content(path))] if self.exists(path) else None

    def all_data(self):
        return [self.data(), *(self.data(f"{name}/") for name in self.list("") if name.startswith("set-aside"))]


@dataclass
class _Root:
    """Stands for the path of a directory on `disk`, and for the `OsDisk` at that path."""

    disk: Disk
    prefix: str

    def __truediv__(self, name):
        return _Root(self.disk, f"{self.prefix}{name}/")

    def rename(self, source, target):
        self.disk.rename(self.prefix + source, self.prefix + target)

    def __getattr__(self, name):
        return lambda path: getattr(self.disk, name)((self.prefix + path).rstrip("/"))


@cache
def _settings(name, host, is_service):
    peer = Address(host, PEER_PORT)
    place = {"cluster": {name: peer}, "initial_cluster_state": "existing"}
    if is_service:
        place = {"join": Contacts.parse(f"{SERVICE}:{PEER_PORT}", what="join"), "voters": 3, "embedded": True}
    client = Address("127.0.0.1", 7001)
    return NodeSettings(
        name=name, data_dir=Path("/data"), client=client, peer=peer, secret=SECRET, backup_to="/backup", **place
    )


class Node:
    """`port` is set while it listens, and `is_running` while it takes part in Raft or waits for its first entry."""

    def __init__(self, cluster, name, host, *, is_service=False):
        self.name, self.host, self.address = name, host, f"{host}:{PEER_PORT}"
        self.disk, self.data, self.leader = Disk(), None, None
        self.process = self.port = None
        self.is_running = self.is_superseded = self.was_wiped = False
        self.volume = None
        """A disk that is not mounted. A restart mounts it, unless the node has been held."""
        self.trait = ""
        """Its role while it has no leader in the new epoch, if it has a special one in the scenario."""
        self._cluster, self.settings = cluster, _settings(name, host, is_service)

    @property
    def record(self):
        return load_record(self.disk)

    @property
    def is_held(self):
        return (record := self.record) is not None and record.stage is Stage.HELD

    @property
    def role(self):
        """Its phase, and what would be lost if it were overlooked."""
        if self.port is None:
            return "closed"
        if self.port.held:
            return "first" if self.port.held.recovery.first == self.name else "held"
        if self.is_running and self.data.identity.epoch:
            return "leader" if self.leader is self else "follower" if self.leader or not self.trait else self.trait
        return self.trait or ("former" if self.is_running else "empty")

    def start(self):
        if not (self.process or self.is_superseded):
            if self.volume and self.record is None:
                self.disk, self.volume = self.volume, None
            self.process = Process(self)
            self._cluster.processes.append(self.process)
            self.process.spawn(self._serve())

    def kill(self):
        if self.process:
            self.process.kill()
        self.process = None
        self.disk.crash(Survival.LOST)
        self._halt()

    def wipe(self):
        self.kill()
        self.disk, self.volume, self.data, self.is_superseded, self.was_wiped = Disk(), None, None, False, True

    def _halt(self):
        self.port, self.leader, self.is_running = None, None, False

    # Its life.

    async def _serve(self):
        plans = {}
        while True:
            stop = asyncio.Event()
            directory = SimpleNamespace(disk=self.disk, operator=OperatorRequests(self.name), contact=None)
            directory.joins_as_standby = False

            def reopen(stop=stop):
                self._cluster.rules.reopens(self)
                self._halt()
                stop.set()

            requests = RecoveryRequests(self.settings, directory, stop, reopen, str, plans, self)
            if await requests.wait_while_held():
                await self._run(directory, requests, stop)
            requests.close()
            await asyncio.sleep(REOPEN_S)

    async def _run(self, directory, requests, stop):
        self.data, self.port = self.disk.data(), SimpleNamespace(operator=directory.operator, held=None)
        contact = directory.contact
        while not (self.data or contact):
            await wait_for_event(stop, SEARCH_S)
            if stop.is_set():
                return
            contact = (leader := self._cluster.leader_for(self)) and leader.hello()
        if not self.data:
            self._cluster.rules.joins(self, contact)
            identity = self._cluster.new_identity(
                self.name, contact.cluster_id, contact.epoch, directory.joins_as_standby
            )
            self.data = Data(identity, EntryId(0, 0), Configuration(), frozenset())
            self.disk.put_data(self.data)
        directory.identity, self.is_running = self.data.identity, True
        requests.attach(self._io())
        await stop.wait()

    def _io(self):
        replica = _Replica(self, self._cluster)
        network = SimpleNamespace(info=self.hello(), handshake=lambda name: SimpleNamespace(own=self.hello()))
        node = SimpleNamespace(replica=replica, votes=SimpleNamespace(kept=int), backup_agreement=replica)
        return SimpleNamespace(
            node=node, network=network, reporter=SimpleNamespace(), backups=SimpleNamespace(log=None)
        )

    # The handshake.

    def hello(self):
        own = Hello(PROTOCOL_VERSION, b"", self.name, 0, 0, 0, "", self.address, bytes(NONCE_BYTES), entries=0)
        fields = {"cluster_id": b"the hash of the settings"}
        if self.port and self.port.held:
            fields |= {"origin": self.port.held.origin(), "entries": self.port.held.entries()}
        elif self.is_running:
            identity, index = self.data.identity, self.data.last.index
            fields = {"cluster_id": identity.cluster_id, "first_cluster_id": FIRST_ID, "epoch": identity.epoch}
            fields |= {"origin": Origin(UNIQUE_ID * bool(index)), "entries": index, "has_leader": bool(self.leader)}
        return own.__replace__(**fields)

    def meet(self, caller):
        """Return the node's `Hello`. It stops if `caller` is a member of a later epoch, and has another name."""
        hello = self.hello()
        if self.is_running and caller.epoch > hello.epoch and caller.node != self.name:
            self._cluster.note(f"{self.host} is superseded")
            self.kill()
            self.is_superseded = True
        return hello

    # Its logger.

    def info(self, event, **fields):
        self._cluster.note(f"{self.host} {event} {fields}")
        self._cluster.rules.logged(self, event, fields)

    warning = error = info


class _Replica:
    """The replica, its Raft core and its log, as far as a recovery looks at them."""

    machine, waits_for_vote = _MACHINE, False
    quarantined = old_copy = uncertain_through = None

    def __init__(self, node, cluster):
        self._node, self._cluster, self.node, self.incarnation = (
            node,
            cluster,
            node.name,
            node.data.identity.incarnation,
        )
        self.raft = self.log = self.membership = self.verdict = self
        self.versions = SimpleNamespace()

    configuration = property(lambda self: self._node.data.configuration)
    view = property(lambda self: _view(self.configuration))
    index = committed = last_index = persisted_index = property(lambda self: self._node.data.last.index)
    term = last_term = property(lambda self: self._node.data.last.term)
    leader = property(lambda self: self._node.leader and self._node.leader.name)
    role = property(lambda self: Role.LEADER if self._node.leader is self._node else Role.FOLLOWER)
    problem = property(lambda self: "" if self._cluster.is_backed_up(self._node.data) else "it is being written")

    def at(self, index):
        return self.configuration

    def propose_change(self, change):
        """Only a change to a standby is proposed, and it takes effect only if that node follows."""
        for node in self._cluster:
            if node.leader is self._node and node.name == change.standbys[0].id:
                self._cluster.place(self._node, node, "standbys")


_view = cache(View)


@asynccontextmanager
async def listening_before_start(settings, held, operator):
    node = PROCESS.get().host
    node.data, node.port = node.disk.data(), (port := SimpleNamespace(operator=operator, held=held))
    try:
        yield
    finally:
        node.port = None if node.port is port else node.port


@contextmanager
def open_survivor(disk, identity, events):
    data = disk.data()
    stored = SimpleNamespace(last=data.last, quarantined=None, suspect=None)
    yield SimpleNamespace(identity=identity, machine=_MACHINE, stored=stored, configuration=data.configuration)
