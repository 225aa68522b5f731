"""A three-node cluster in one thread with a frozen clock, for counting instructions.

The same requests execute the same instructions on any machine, however busy. The nodes use the real components, from
the request parser to the WAL and the state store. One FIFO queue replaces the runtime: sockets, the event loop and the
WAL thread.
"""

import random
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final, Self

from raftkv.codec.frames import FrameDecoder, FrameSender
from raftkv.codec.handshake import KIND_MESSAGE
from raftkv.codec.peer_messages import PeerMessage, decode_message, encode_message, stream_of
from raftkv.codec.resp import RequestLimits, RequestParser, encode_replies
from raftkv.kv.replies import Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.assembly import NodeAssembly
from raftkv.node.interfaces import NodeConfig, NodeRuntime, NodeStorage
from raftkv.node.membership.join import MemberInfo
from raftkv.node.repair.startup import snapshot_meta_of, stored_state
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.router.interfaces import SingleRequest
from raftkv.raft import Raft, Role
from raftkv.raft.config import Config
from raftkv.raft.membership import View
from raftkv.raft.types import Member, NodeId
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import Identity, cluster_id, create_identity
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.rocksdb import RocksEngine
from raftkv.storage.state.write_back import WriteBackEngine
from raftkv.storage.wal.wal import Wal, WalSettings
from raftkv.storage.wal.write_plan import LogWrite
from raftkv_bench.polling import BenchmarkFailed

MEMBERS: Final = tuple(Member(name, 0, f"{name}:1") for name in ("n1", "n2", "n3"))
SETTINGS: Final = ReplicaSettings()
MAX_TICKS: Final = 1_000


class Lockstep:
    """A cluster that stores its data in `directory`. Entering the context elects a leader.

    `active_node` is the node whose code is currently running.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.now_ms = 0
        self.due: deque[tuple[LockstepNode, Callable[[], object]]] = deque()
        self.active_node: LockstepNode | None = None

    def __enter__(self) -> Self:
        with ExitStack() as files:
            self.nodes = {
                member.id: LockstepNode(member.id, self, self._directory / member.id, files) for member in MEMBERS
            }
            self.leader = self._elect()
            self._files = files.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        self._files.close()

    def _elect(self) -> LockstepNode:
        """Tick until every node has applied a leader's log and is at the newest machine version. Then the clock stops."""
        for _ in range(MAX_TICKS):
            self.now_ms += SETTINGS.tick_ms
            for node in self.nodes.values():
                node.wake()
            self.settle()
            for node in self.nodes.values():
                raft = node.replica.raft
                if raft.role is Role.LEADER and all(
                    one.replica.applied_index == raft.last_index
                    and one.replica.machine.machine_version == MACHINE_VERSION
                    for one in self.nodes.values()
                ):
                    return node
        raise BenchmarkFailed(f"no leader after {MAX_TICKS} ticks")

    def ask(self, sent: Sequence[bytes]) -> list[bytes]:
        """Deliver one short chunk of requests per client to the leader at once, and return each client's replies."""
        received = self.leader.received = [b""] * len(sent)
        self.due.append((self.leader, partial(self.leader.take, sent)))
        self.settle()
        return received

    def settle(self) -> None:
        """Run the nodes until none has anything left to do."""
        while self.due:
            self.active_node, act = self.due.popleft()
            act()
        self.active_node = None


class LockstepNode:
    """A `NodeAssembly` whose timers, sockets and WAL writer thread are replaced by the cluster's queue.

    The files that it opens are registered in `files`, which closes them.
    """

    size_bytes = room_bytes = 0  # prevents log compaction
    segments = 1

    def __init__(self, name: NodeId, cluster: Lockstep, directory: Path, files: ExitStack) -> None:
        self._name, self._cluster = name, cluster
        self._parsers: list[RequestParser] = []
        self._frames = FrameSender()
        self._decoder = FrameDecoder()
        self.received: list[bytes] = []
        disk = OsDisk(directory)
        self._wal = files.enter_context(closing(Wal.open(disk, WalSettings(segment_bytes=8 << 20))))
        self.read, self.compact, self.clear_uncertain_tail = (
            self._wal.read,
            self._wal.compact,
            self._wal.clear_uncertain_tail,
        )
        self.freed_by_compaction = self._wal.freed_by_compaction
        identity = create_identity(disk, Identity(cluster_id("lockstep", MEMBERS), "lockstep", name, 1, 0, MEMBERS))
        engine = WriteBackEngine(RocksEngine(disk.root))
        state = files.enter_context(closing(StateDirectory(disk, engine, snapshot_meta_of)))
        machine, rng = KvMachine(state.store), random.Random(name)
        runtime = NodeRuntime(
            monotonic_ms=lambda: cluster.now_ms,
            wall_ms=lambda: cluster.now_ms,
            rng=rng,
            call_soon=self._later,
            after=lambda delay_ms, act: None,  # the clock is frozen, so no timer fires
            background=self._background,
            background_read=self._background,
            send=self._send,
            is_connected=lambda node: True,
            membership=self,
            reply=self._reply,
            submit_requests=lambda: None,  # requests and output are not buffered
            flushes=(),
            wait_for_wal=lambda: None,
        )
        self.node = NodeAssembly(
            Raft(Config(), stored_state(identity, self._wal, machine, None), rng),
            NodeStorage(disk=disk, wal=self._wal, log=self, state=state, machine=machine),
            NodeConfig(member=MemberInfo(incarnation=1, peer_address=f"{name}:1"), replica=SETTINGS),
            runtime,
        )
        self.replica, self._router, self.wake = self.node.replica, self.node.router, self.node.driver.wake
        self._later(self.node.start)

    # Clients.

    def take(self, sent: Sequence[bytes]) -> None:
        """Submit each client's data, indexed by client number. New clients are connected first."""
        for client in range(len(self._parsers), len(sent)):
            self._router.open(client, f"client:{client}")
            self._parsers.append(RequestParser(RequestLimits()))
        alone: list[SingleRequest] = []
        for client, data in enumerate(sent):
            requests = self._parsers[client].feed(data)
            if len(requests) == 1:
                alone.append((client, requests[0]))
            else:
                self._router.submit(client, requests, self._cluster.now_ms)
        self._router.submit_each(alone, self._cluster.now_ms)
        self.wake()

    def _reply(self, connection_id: int, replies: list[Reply], protocol: int, close: bool, unasked: int = 0) -> None:
        self.received[connection_id] += encode_replies(replies, protocol)

    # Loop iterations.

    def _later(self, act: Callable[[], object]) -> None:
        self._cluster.due.append((self, act))

    def _background(self, work: Callable[[], object], done: Callable[[object], None]) -> None:
        """Queue `work` to run later in this thread."""
        self._later(lambda: done(work()))

    def submit(self, write: LogWrite) -> None:
        """Queue a WAL write with its own fsync."""
        self._later(partial(self._wal.write, [write]))
        self._later(partial(self.replica.persisted, write.number))

    # Peers.

    def _send(self, node: NodeId, message: PeerMessage) -> bool:
        """Encode `message` into frames and deliver them in one piece."""
        self._frames.queue(KIND_MESSAGE, stream_of(message), encode_message(message))
        other = self._cluster.nodes[node]
        other._later(partial(other._receive, self._name, self._frames.take(sys.maxsize)))
        return True

    def _receive(self, sender: NodeId, data: bytes) -> None:
        for payload in self._decoder.feed(data):
            self.node.peers.received(sender, decode_message(payload.data))

    def members_changed(self, view: View) -> None:
        """Do nothing: all nodes are always connected."""

    def seek(self, node: NodeId, peer_address: str) -> None:
        """Do nothing: all nodes are always connected."""

    def dismissed(self, reason: str) -> None:
        """Fail: this cluster never removes a member."""
        raise BenchmarkFailed(f"{self._name} was removed: {reason}")
