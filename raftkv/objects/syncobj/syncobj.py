"""`SyncObj`, for programs that were written for PySyncObj. See docs/from-pysyncobj.md.

It is a subclass of pysyncobj's for the sake of its decorators and consumers, which look for one. Nothing of that runs: no port, no journal
and no thread of pysyncobj's. Its constructor is never called, and each of its methods has another here.
"""

from __future__ import annotations

import functools
import os
import threading
import time
import zlib
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

import pysyncobj
import structlog
from pysyncobj import SyncObjConsumer, SyncObjException
from pysyncobj.node import Node, TCPNode
from pysyncobj.syncobj import VERSION
from pysyncobj.transport import TCPTransport, TransportNotReadyError

from raftkv.errors import InvalidSettings, Unavailable
from raftkv.objects.machine.journal import START
from raftkv.objects.syncobj.admin import Admin, perform
from raftkv.objects.syncobj.calls import Callback
from raftkv.objects.syncobj.engine import Engine
from raftkv.objects.syncobj.legacy_import import read_files
from raftkv.objects.syncobj.member import Cluster, Member, Seen, SyncObjConf, in_brackets
from raftkv.objects.syncobj.signed_pickle import Kind, Seal, pickled, secret_of
from raftkv.objects.syncobj.state import FunctionKey, ObjectState

_CONNECTED: Final = 2
_PAUSE_SECONDS: Final = 0.02
_HAS_STATE: Final = "this cluster has a state already; begin a new one for that of PySyncObj"
_events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv")


class SyncObj(pysyncobj.SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """An object that is the same in several processes. Derive from it, and mark the methods that change it with `replicated`.

    Args:
        selfNode: where the other nodes reach this one, ``host:port``; None to follow them without a vote.
        otherNodes: where they are.
        conf: the configuration.
        consumers: what else is replicated, as `ReplDict`.

    Raises:
        InvalidSettings: something is asked for that cannot be had here; the message says what.
        StorageError: the directory cannot be used.
        SyncObjException: a member cannot be replicated.
    """

    def __init__(
        self,
        selfNode: str | Node | None,  # noqa: N803 - these are the names of the arguments
        otherNodes: Iterable[str | Node],  # noqa: N803
        conf: SyncObjConf | None = None,
        consumers: Iterable[object] | None = None,
        nodeClass: type = TCPNode,  # noqa: N803
        transport: object = None,
        transportClass: type = TCPTransport,  # noqa: N803
    ) -> None:
        if nodeClass is not TCPNode or transport is not None or transportClass is not TCPTransport:
            raise InvalidSettings(
                "nodeClass, transport and transportClass have no meaning here: nodes speak raftkv's protocol over TCP"
            )
        conf = SyncObjConf() if conf is None else conf
        conf.validate()
        if conf.serializer is not None:
            raise InvalidSettings(
                "conf.serializer has no meaning here: give the members __getstate__ and __setstate__, or _serialize"
            )
        own = None if selfNode is None else _address(selfNode)
        others = dict.fromkeys(_address(other) for other in otherNodes if _address(other) != own)
        parts = [_consumer(one) for one in consumers or ()]
        secret = secret_of(conf.password)
        seal = Seal(secret)
        state = ObjectState(self, parts, seal, self.__version_changed)
        admin = Admin(functools.partial(perform, self), conf.password)
        self.__engine = Engine(Member(own, others, conf, secret, admin), state, seal, conf)
        self.__given = frozenset(map(_node, others))
        self.__self = None if own is None else _node(own)
        self.__since = time.monotonic()
        self.__reported: set[str] = set()
        self._methodToID = state.ids
        for part in parts:
            part._syncObj = self
        state.exclude(())
        try:
            self.__engine.start()
            if type(self) is SyncObj:
                self.__engine.begin()
        except BaseException:
            self.__engine.close()
            raise

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Have the object begin to follow the others when the constructor of its own class is through."""
        super().__init_subclass__(**kwargs)
        construct = cls.__init__

        @functools.wraps(construct)
        def constructed(self: SyncObj, *args: Any, **arguments: Any) -> None:
            try:
                construct(self, *args, **arguments)
                if type(self) is cls and "_SyncObj__engine" in vars(self):  # else it is no member yet, and may never be
                    self.__engine.begin()
            except BaseException:
                if "_SyncObj__engine" in vars(self):
                    self.__engine.close()
                raise

        cls.__init__ = constructed  # type: ignore[method-assign]  # whatever arguments it takes

    # What the decorators ask for.

    def _getFuncName(self, funcName: FunctionKey) -> str:  # noqa: N802, N803
        return self.__engine.state.method_for(funcName)

    def _applyCommand(self, command: bytes, callback: Callback | None, commandType: int | None = None) -> None:  # noqa: N802, N803
        if commandType not in (None, Kind.CALL):
            raise SyncObjException("only calls of methods go this way")
        self.__engine.submit(command, callback, Kind.CALL)

    def __node_local(self, name: str) -> None:
        """Warn, once for each `name`, when a replicated method reads what differs between nodes.

        It is not refused: programs use it to log, or to act on the leader alone, and their stored calls must replay as before.
        """
        if self.__engine.state.applying and name not in self.__reported:
            self.__reported.add(name)
            _events.warning(
                "node_local_value_read",
                value=name,
                reason="it differs between nodes; keep it out of the replicated state",
            )

    # The life of the object.

    def destroy(self) -> None:
        """End it. With `autoTick`, that happens soon; `destroy_synchronous` waits for it."""
        if self.conf.autoTick:
            threading.Thread(target=self.__engine.close, name="syncobj-destroy", daemon=True).start()
        else:
            self.__engine.close()

    def destroy_synchronous(self) -> None:
        """End it, and come back when its port and its directory are free."""
        self.__engine.close()

    def waitReady(self) -> None:  # noqa: N802
        """Wait until others can reach this node.

        Raises:
            TransportNotReadyError: they never will.
        """
        self.__engine.bound.wait()
        if self.__engine.failure is not None:
            raise TransportNotReadyError(str(self.__engine.failure)) from self.__engine.failure

    def waitBinded(self) -> None:  # noqa: N802
        """The same; raises a `SyncObjException`."""
        try:
            self.waitReady()
        except TransportNotReadyError as error:
            raise SyncObjException("BindError") from error

    def isReady(self) -> bool:  # noqa: N802
        """Whether the object has had everything that was acknowledged when it came."""
        self.__node_local("isReady")
        self.__engine.begin()
        return self.__engine.ready

    def tick_thread_alive(self) -> bool:
        """Whether the object ticks by itself."""
        self.__node_local("tick_thread_alive")
        return self.__engine.ticks_alone

    def doTick(self, timeToWait: float = 0.0) -> None:  # noqa: N802, N803
        """Apply what has come, and call who waits for it. For `autoTick=False`.

        Args:
            timeToWait: for how many seconds to wait for something, where there is nothing. When the object was destroyed, that is a moment
                at most.
        """
        if self.conf.autoTick:
            raise SyncObjException("the object ticks by itself: doTick is for autoTick=False")
        self.__engine.tick(timeToWait)

    def addOnTickCallback(self, callback: Callable[[], object]) -> None:  # noqa: N802
        """Have `callback` called in every tick."""
        self.__engine.on_tick.append(callback)

    def removeOnTickCallback(self, callback: Callable[[], object]) -> None:  # noqa: N802
        """No longer."""
        if callback in self.__engine.on_tick:
            self.__engine.on_tick.remove(callback)

    def forceLogCompaction(self) -> None:  # noqa: N802
        """Have a checkpoint take the place of the calls until now. It is made in the next tick, or at the end of this one."""
        self.__engine.compacts = True

    def takeOver(  # noqa: N802
        self,
        journalFile: str | os.PathLike[str] | None = None,  # noqa: N803
        fullDumpFile: str | os.PathLike[str] | None = None,  # noqa: N803
        timeout: float = 60.0,
    ) -> int:
        """Come to the state that PySyncObj has left in its files, on all nodes. Before anything else is called; the files stay as they are.

        Args:
            journalFile: that of the node that was furthest along.
            fullDumpFile: the same.
            timeout: how many seconds it may take.

        Returns:
            How many calls there were in the journal after the dump.

        Raises:
            SyncObjException: something was called before, or it was not done in time.
            Unavailable: the node has ended, or could not be started.
            InvalidRequest: something is missing in the files.
            OSError: they cannot be read.
        """
        end_s = time.monotonic() + timeout
        engine = self.__engine
        if engine.in_tick:
            raise SyncObjException(
                "a callback cannot wait for the state to be taken over; do that before or beside the ticks"
            )
        with engine.ticked():
            while not self.isReady():
                engine.host.check()
                if time.monotonic() > end_s:
                    raise SyncObjException("Timeout") from Unavailable(
                        "a majority of the nodes has to run, and all if the cluster is new"
                    )
                time.sleep(_PAUSE_SECONDS)
            with engine.host.lock:
                if engine.host.place != START and not engine.state.is_first:
                    raise SyncObjException(_HAS_STATE)
            journal, dump = (None if file is None else Path(file) for file in (journalFile, fullDumpFile))
            state = engine.state
            left = read_files(journal, dump, state.numbered, state.newest, len(state.consumers))
            calls: int | None = engine.call(
                pickled(zlib.compress(pickled(left))), Kind.LEFT, max(end_s - time.monotonic(), 0.0)
            )
        if calls is None:  # another program was quicker
            raise SyncObjException(_HAS_STATE)
        return calls

    # The version of the code.

    def getCodeVersion(self) -> int:  # noqa: N802
        """That which is in use."""
        return self.__engine.state.version

    def setCodeVersion(self, newVersion: int, callback: Callback | None = None) -> None:  # noqa: N802, N803
        """Have all go to a newer version of the methods. A program that does not have it follows no more until it is brought up to date.

        Raises:
            SyncObjException: this program does not have it, or a newer one is in use.
        """
        state = self.__engine.state
        if not state.version <= newVersion <= state.newest:
            raise SyncObjException(
                f"version {newVersion} is not to be had: {state.version} is in use, and this program has {state.newest}"
            )
        self.__engine.submit(pickled(newVersion), callback, Kind.VERSION)

    def __version_changed(self, before: int, version: int) -> None:
        if self.conf.onCodeVersionChanged is not None:
            self.__engine.in_next_tick(self.conf.onCodeVersionChanged, before, version)

    # The cluster.

    def addNodeToCluster(self, node: str | Node, callback: Callback | None = None) -> None:  # noqa: N802
        """Have a node belong to the cluster. `callback` is told when it does.

        Raises:
            SyncObjException: `dynamicMembershipChange` is not set.
        """
        self.__change("add", node, callback)

    def removeNodeFromCluster(self, node: str | Node, callback: Callback | None = None) -> None:  # noqa: N802
        """Have a node belong to it no longer; it stops by itself. Else as `addNodeToCluster`."""
        self.__change("remove", node, callback)

    def __change(self, verb: str, node: str | Node, callback: Callback | None) -> None:
        if not self.conf.dynamicMembershipChange:
            raise SyncObjException("dynamicMembershipChange is disabled")
        self.__engine.in_background(self.__engine.member.change, verb, _address(node), callback=callback)

    def transferLeadership(self, node: str | Node | None = None, callback: Callback | None = None) -> None:  # noqa: N802
        """Have `node` lead, or the one that is furthest along. Only the leader can hand over."""
        to = None if node is None else _address(node)
        self.__engine.in_background(self.__engine.member.transfer, to, callback=callback)

    def isNodeConnected(self, node: Node) -> bool:  # noqa: N802
        """Whether this node hears from `node`."""
        self.__node_local("isNodeConnected")
        seen = self.__seen.at(_address(node))
        return seen is not None and seen.role != "unreachable"

    @property
    def __seen(self) -> Cluster:
        return self.__engine.member.cluster()

    @property
    def __own(self) -> Seen:
        member = self.__engine.member
        return member.cluster().node(member.name) or Seen(member.name, "follower")

    def __others(self, follow: bool) -> set[TCPNode]:
        own = self.__engine.member.name
        return {
            _node(node.peer)
            for node in self.__seen.nodes
            if node.name != own and node.only_follows is follow and node.peer
        }

    @property
    def selfNode(self) -> TCPNode | None:  # noqa: N802
        """This node."""
        self.__node_local("selfNode")
        return self.__self

    @property
    def otherNodes(self) -> set[TCPNode]:  # noqa: N802
        """The others that vote, or will as soon as they have caught up."""
        self.__node_local("otherNodes")
        return self.__others(follow=False) if self.__seen.nodes else set(self.__given)

    @property
    def readonlyNodes(self) -> set[TCPNode]:  # noqa: N802
        """Those that only follow, while they are there: any number may come and go."""
        self.__node_local("readonlyNodes")
        gone = {_node(node.peer) for node in self.__seen.nodes if node.role == "unreachable" and node.peer}
        return self.__others(follow=True) - gone

    @property
    def raftLastApplied(self) -> int:  # noqa: N802
        """The position of the last call that this object has applied. Positions increase, but are not consecutive.

        In a replicated method, ``raftLastApplied + 1`` is the position of that call, and is the same on all replicas.
        """
        call = self.__engine.state.running_call
        return max(self.__engine.state.last_index, self.__own.applied or 0) if call is None else call.index - 1

    @property
    def raftCommitIndex(self) -> int:  # noqa: N802
        """`raftLastApplied`, plus the committed entries that the node has yet to apply. In a replicated method, the call's position."""
        call = self.__engine.state.running_call
        if call is not None:
            return call.index
        own = self.__own
        return (own.committed or 0) + self.__offset(own)

    def __offset(self, own: Seen) -> int:
        """What turns an index of the node's log into a position, so that differences between the two stay as they are."""
        return max(self.__engine.state.last_index - (own.applied or 0), 0)

    @property
    def raftCurrentTerm(self) -> int:  # noqa: N802
        """The node's term. In a replicated method, the term in which the call was made, which is the same on all replicas."""
        call = self.__engine.state.running_call
        return self.__seen.term if call is None else call.term

    @property
    def hasQuorum(self) -> bool:  # noqa: N802
        """Whether it hears from a majority."""
        self.__node_local("hasQuorum")
        voters = [node for node in self.__seen.nodes if node.votes]
        return 2 * sum(node.role != "unreachable" for node in voters) > len(voters)

    @property
    def conf(self) -> SyncObjConf:
        """The configuration. What it says is looked up when it matters, so it may be changed."""
        conf: SyncObjConf = self.__engine.conf
        return conf

    @property
    def encryptor(self) -> None:
        """There is none: the nodes prove that they know the password."""

    def getStatus(self) -> dict[str, Any]:  # noqa: N802
        """What this node knows of itself and the others, under the names that PySyncObj gives it."""
        self.__node_local("getStatus")
        seen = self.__engine.member.cluster(now=True)
        own, others, readers = self.__own, self.otherNodes, self.readonlyNodes
        leader, offset = seen.node(seen.leader), self.__offset(own)
        status: dict[str, Any] = {
            "version": VERSION,
            "revision": "raftkv",
            "self": self.selfNode,
            "state": self.__engine.role(),
            "leader": self._getLeader(),
            "has_quorum": self.hasQuorum,
            "partner_nodes_count": len(others),
            **{f"partner_node_status_server_{node.id}": _CONNECTED * self.isNodeConnected(node) for node in others},
            "readonly_nodes_count": len(readers),
            **{f"readonly_node_status_server_{node.id}": _CONNECTED * self.isNodeConnected(node) for node in readers},
            "log_len": self._getRaftLogSize(),
            "last_applied": (own.applied or 0) + offset,
            "commit_idx": (own.committed or 0) + offset,
            "raft_term": seen.term,
        }
        leads = leader is own or self._isLeader()
        known = {
            _node(node.peer): (node.last or 0) + offset
            for node in seen.nodes
            if leads and node.name != own.name and node.peer
        }
        status |= {
            "next_node_idx_count": len(known),
            **{f"next_node_idx_server_{node}": last + 1 for node, last in known.items()},
        }
        status |= {"match_idx_count": len(known), **{f"match_idx_server_{node}": last for node, last in known.items()}}
        status["leader_commit_idx"] = None if leader is None or leader.committed is None else leader.committed + offset
        if (call := self.__engine.state.running_call) is not None:
            status |= {
                "last_applied": call.index - 1,
                "commit_idx": call.index,
                "leader_commit_idx": call.index,
                "raft_term": call.term,
            }
        return status | {
            "uptime": int(time.monotonic() - self.__since),
            "self_code_version": self.__engine.state.newest,
            "enabled_code_version": self.getCodeVersion(),
        }

    def printStatus(self) -> None:  # noqa: N802
        """Log it."""
        status = {name: str(value) for name, value in self.getStatus().items()}
        _events.info("syncobj_status", node=status.pop("self"), **status)

    # Older names, which programs use.

    def _isLeader(self) -> bool:  # noqa: N802
        self.__node_local("_isLeader")
        return self.__engine.role() == 2

    def _getLeader(self) -> TCPNode | None:  # noqa: N802
        self.__node_local("_getLeader")
        leader = self.__seen.node(self.__seen.leader)
        return None if leader is None or leader.peer is None else _node(leader.peer)

    def _getTerm(self) -> int:  # noqa: N802
        return self.raftCurrentTerm

    def _getRaftLogSize(self) -> int:  # noqa: N802
        self.__node_local("_getRaftLogSize")
        return self.__engine.journal_length

    def _getConf(self) -> SyncObjConf:  # noqa: N802
        return self.conf

    def _getEncryptor(self) -> None:  # noqa: N802
        return None

    def _isReady(self) -> bool:  # noqa: N802
        return self.isReady()

    def _printStatus(self) -> None:  # noqa: N802
        self.printStatus()

    def _forceLogCompaction(self) -> None:  # noqa: N802
        self.forceLogCompaction()

    def _destroy(self) -> None:
        self.destroy()

    def _onTick(self, timeToWait: float = 0.0) -> None:  # noqa: N802, N803
        self.__engine.tick(timeToWait)

    # What had no other name than a private one, which programs use too.
    __conf, __selfNode, __otherNodes, __readonlyNodes = conf, selfNode, otherNodes, readonlyNodes
    __raftCommitIndex, __raftCurrentTerm, __raftLastApplied = raftCommitIndex, raftCurrentTerm, raftLastApplied


def _address(node: str | Node) -> str:
    return in_brackets(str(node.id) if isinstance(node, Node) else node)


def _node(address: str) -> TCPNode:
    """The node at `address`, named as by PySyncObj."""
    host, _, port = address.rpartition(":")
    return TCPNode(f"{host.strip('[]')}:{port}")


def _consumer(given: Any) -> SyncObjConsumer:
    """The consumer that `given` is, or has.

    Raises:
        SyncObjException: it is none.
    """
    found = given if isinstance(given, SyncObjConsumer) else getattr(given, "_consumer", lambda: None)()
    if not isinstance(found, SyncObjConsumer):
        raise SyncObjException("Consumers must be inherited from SyncObjConsumer")
    return found
