"""`SyncObj`: the drop-in replacement for PySyncObj's class.

It subclasses the original only because PySyncObj's decorators and consumers check the type. The original's constructor
is never called and all its methods are overridden, so it opens no port, journal or thread.
"""

import functools
import inspect
import os
import threading
import time
import traceback
import zlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pysyncobj
from pysyncobj import SyncObjConsumer, SyncObjException
from pysyncobj.node import Node, TCPNode
from pysyncobj.syncobj import VERSION
from pysyncobj.transport import TCPTransport, TransportNotReadyError

from raftkv.errors import InvalidRequest, InvalidSettings, RaftkvError, Unavailable, Uncertain
from raftkv.objects.syncobj.admin import Admin, Answer
from raftkv.objects.syncobj.admin_protocol import Words
from raftkv.objects.syncobj.calls import AsyncResult, Callback, reason_of, replicated, replicated_sync
from raftkv.objects.syncobj.engine import Engine
from raftkv.objects.syncobj.member import ClusterStatus, Member, MemberStatus, SyncObjConf, in_brackets
from raftkv.objects.syncobj.notifications import HOOKS, Notifications
from raftkv.objects.syncobj.old_files import read_files
from raftkv.objects.syncobj.overrides import check_overrides, is_overridden
from raftkv.objects.syncobj.passwords import Keyring, password_of
from raftkv.objects.syncobj.signed_pickle import Kind, pickled, secret_of
from raftkv.objects.syncobj.state import FunctionKey, ObjectState
from raftkv.objects.syncobj.utility_commands import check_transport, create_transport, perform
from raftkv.support import polling
from raftkv.support.events import event_logger

__all__ = [
    "AsyncResult",
    "SyncObj",
    "SyncObjConf",
    "SyncObjConsumer",
    "SyncObjException",
    "replicated",
    "replicated_sync",
]

_CONNECTED: Final = 2
_PAUSE_SECONDS: Final = 0.02
_HAS_STATE: Final = "this cluster has a state already; import PySyncObj's files into a new cluster"
_events = event_logger()


class SyncObj(pysyncobj.SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """An object replicated across processes. Subclass it, and mark the methods that change it with `replicated`.

    This class has the interface of PySyncObj's class, and docs/guides/pysyncobj.md says how to switch. The rules below
    are those that differ. You may keep importing ``pysyncobj``'s submodules, such as ``node`` and ``transport``.

    **Calls**

    - If a method raises, all nodes keep the changes that it has made so far. With raftkv's decorators, a waiting caller
      gets the method's exception. With PySyncObj's decorators, which the batteries use, the caller gets a
      `SyncObjException` whose ``__cause__`` is that exception. A callback gets the exception in place of a
      `FAIL_REASON`.
    - The arguments of a call may take up to 30 MiB. A synchronous call from a callback or from ``_onTick`` would
      deadlock, and raises `SyncObjException`.
    - In a replicated method, ``raftLastApplied + 1`` and ``raftCommitIndex`` are the position of the call, and
      ``raftCurrentTerm`` is the term in which the call was made. These are equal on all nodes, also during a replay and
      in ``getStatus``. Positions increase, but are large and not consecutive.
    - ``_isLeader``, ``_getLeader``, ``selfNode``, ``otherNodes``, ``readonlyNodes``, ``hasQuorum``,
      ``isNodeConnected``, ``isReady`` and the rest of ``getStatus`` differ between nodes. A replicated method must not
      store them, and logs a warning when it first reads one.
    - An attribute that you add after the constructor survives the loading of a snapshot. A number, string, boolean or
      None that no replicated method has assigned keeps this process's value. Any other attribute takes the snapshot's
      value, if the snapshot has one.
    - A program that lacks the cluster's code version logs that, and stops applying calls until you update the program.
    - ``ReplList.pop()`` without a position removes the last item, and ``ReplSet.pop()`` removes the same member on every
      node.

    **Starting and stopping**

    - The constructor returns once the node is reachable. If the address or the files are in use, the node retries as
      `conf` says: in the constructor with ``autoTick=False``, and otherwise in ``waitReady``.
    - The object starts to apply calls when your own constructor finishes, or earlier if ``isReady``, ``doTick`` or a
      synchronous call needs the state.
    - ``destroy_synchronous`` returns once the address and the files are released. An object that still runs at exit
      serves your ``atexit`` handlers, and then stops.
    - ``isReady()`` becomes false if the node was removed, its disk has failed, or it cannot apply a call. The error of
      each later call gives the cause.
    - A node votes and stores entries even if you stop calling ``doTick``. If that node leads, it transfers the
      leadership after ``raftMaxTimeout``.

    **Files and membership**

    - ``journalFile="x"``, or else ``fullDumpFile="x"``, stores everything in the directory ``x.raftkv``. If you add a
      journal later, the node keeps its directory. If you stop naming the journal, the node starts empty.
    - Nodes can move to new addresses with their files, even all at once. Do not give a vacated address to a new node.
    - A node that has lost its directory rejoins with an empty one, if the other nodes have a majority. Until its vote
      counts again, the node is not ready, and does not count for ``hasQuorum``. If nodes have moved since the cluster
      was created, remove the node instead, and add one at an unused address.
    - If half of the directories or more are lost, such as one of two, you need ``raftkv recover``.
    - With ``dynamicMembershipChange``, a new node joins by itself if the nodes that it lists are running, and is ready
      once it has caught up. If such a node has no files, it gives up its vote while it is away.
    - A cluster of two cannot remove its stopped member. The request fails after a second, and logs ``change_refused``.
      Start that member before you remove it, or run ``raftkv recover``.
    - A removed node stops. To bring the node back, add it again, and then restart its program.
    - If a node has always run alone, its files are refused when `otherNodes` names others. Start the node alone, and add
      the others. A node without `otherNodes` and without files rejoins a cluster that dials it.
    - A read-only node is a member without a vote, so it needs a majority to join, but only outgoing connections. It
      leaves at ``destroy`` or at exit, and the leader removes a killed one after 20 seconds. If you remove a read-only
      node that still runs, the node joins again, as long as it knows the address of a voter.

    **Subclasses**

    You can override public methods such as ``doTick``, ``getStatus`` and ``destroy``, and these private ones:

    - ``_onTick`` runs in every tick. If it raises in the object's own thread, that thread logs the exception and
      continues. ``_checkCommandsToApply`` runs in every tick too, but cannot hold calls back.
    - ``_destroy`` and ``destroy_synchronous`` call your ``destroy``. ``_doDestroy`` and a consumer's ``_destroy`` run
      once, after the node has stopped.
    - ``_applyCommand`` and ``_getFuncName`` run when this process calls a replicated method.
    - ``_getStatus``, ``_addNodeToCluster``, ``_removeNodeFromCluster``, ``_setCodeVersion`` and ``_transferLeadership``
      run for the commands of ``syncobj_admin``.
    - ``_SyncObj__setState``, ``_SyncObj__onBecomeLeader``, ``_SyncObj__onLeaderChanged``,
      ``_SyncObj__onNodeConnected``, ``_SyncObj__onNodeDisconnected`` and the last two's counterparts for read-only nodes
      run in a tick after the event, and cannot prevent the event.

    An override of any other private method, such as ``_SyncObj__onMessageReceived``, or of the transport's ``send``
    would never run. So the constructor refuses the override, and names it. An override that only logs and calls the
    original is accepted, with the warning ``override_not_called``.

    Args:
        selfNode: This node's ``host:port``, or None for a read-only node that does not vote.
        otherNodes: The addresses of the other nodes.
        conf: The configuration.
        consumers: Other objects to replicate, such as a `ReplDict`.
        transportClass: A subclass of `TCPTransport` that adds commands for `TcpUtility`, with
            ``setOnUtilityMessageCallback``. The commands run in ticks, and a request may hold up to 4 KiB of strings,
            numbers, booleans and None. The subclass may also override ``destroy``, ``_onUtilityMessage`` and
            ``_utilityCallback``. Overrides of ``_connectIfNecessary`` and ``_connectIfNecessarySingle`` are accepted but
            not needed, because the node reconnects by itself.

    Raises:
        InvalidSettings: An option is invalid or unsupported, such as `nodeClass` or `transport`, or a subclass
            overrides a method that would never be called.
        StorageError: The data directory is unusable.
        SyncObjException: An attribute cannot be replicated. The message names the attribute.
    """

    def __init__(
        self,
        selfNode: str | Node | None,  # noqa: N803 # PySyncObj's names
        otherNodes: Iterable[str | Node],  # noqa: N803
        conf: SyncObjConf | None = None,
        consumers: Iterable[object] | None = None,
        nodeClass: type = TCPNode,  # noqa: N803
        transport: object = None,
        transportClass: type = TCPTransport,  # noqa: N803
    ) -> None:
        if nodeClass is not TCPNode:
            raise InvalidSettings("nodeClass is not supported: nodes speak raftkv's protocol over TCP")
        check_transport(transport, transportClass)
        check_overrides(type(self), SyncObj, _NEVER_CALLED, _WITHOUT_OVERRIDE)
        conf = SyncObjConf() if conf is None else conf
        conf.validate()
        if conf.serializer is not None:
            raise InvalidSettings(
                "conf.serializer is not supported: give the members __getstate__ and __setstate__, or _serialize"
            )
        own = None if selfNode is None else _address(selfNode)
        others = dict.fromkeys(_address(other) for other in otherNodes if _address(other) != own)
        parts = [_consumer(one) for one in consumers or ()]
        password = password_of(conf.password)
        secret = secret_of(password)
        keyring = Keyring(secret)
        state = ObjectState(self, parts, keyring, self.__version_changed)
        admin = Admin(self.__perform, password)
        self.__engine = Engine(Member(own, others, conf, secret, admin), state, keyring, conf, self.__tick)
        self.__given = frozenset(map(_node, others))
        self.__self = None if own is None else _node(own)
        self.__since = time.monotonic()
        self.__reported: set[str] = set()
        self._methodToID = state.ids
        for part in parts:
            part._syncObj = self
        self.__destroy_lock = threading.RLock()
        self.__destroy_steps: set[str] = set()
        self._poller = None  # a transport only passes it on to connections that it never opens
        if hooks := {name for name in HOOKS if is_overridden(self, SyncObj, name)}:
            self.__engine.on_tick.append(Notifications(self, self.__engine.role, hooks).deliver)
        try:
            self.__transport = create_transport(transportClass, self, self.__self, set(self.__given))
            state.exclude(())
            self.__engine.start()
            if type(self) is SyncObj:
                self.__engine.begin()
        except BaseException:
            self.__engine.close()
            raise

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Wrap the subclass's constructor, so that replication starts when the outermost constructor returns."""
        super().__init_subclass__(**kwargs)
        construct = cls.__init__

        @functools.wraps(construct)
        def constructed(self: SyncObj, *args: Any, **arguments: Any) -> None:
            try:
                construct(self, *args, **arguments)
                # The subclass may not have called SyncObj.__init__.
                if type(self) is cls and "_SyncObj__engine" in vars(self):
                    self.__engine.begin()
            except BaseException:
                if "_SyncObj__engine" in vars(self):
                    self.__engine.close()
                raise

        cls.__init__ = constructed  # type: ignore[method-assign]

    # Hooks that PySyncObj's decorators call.

    def _getFuncName(self, funcName: FunctionKey) -> str:  # noqa: N802, N803
        return self.__engine.state.method_for(funcName)

    def _applyCommand(self, command: bytes, callback: Callback | None, commandType: int | None = None) -> None:  # noqa: N802, N803
        if commandType not in (None, Kind.CALL):
            raise SyncObjException("_applyCommand supports only method calls")
        self.__engine.submit(command, callback, Kind.CALL)

    def __node_local(self, name: str) -> None:
        """Warn, once per `name`, when a replicated method reads a value that differs between nodes.

        The read is allowed: programs use such values for logging or leader-only work, and their stored calls must
        replay as before.
        """
        if self.__engine.state.applying and name not in self.__reported:
            self.__reported.add(name)
            _events.warning(
                "node_local_value_read",
                value=name,
                reason="it differs between nodes; keep it out of the replicated state",
            )

    # Lifecycle.

    def destroy(self) -> None:
        """Stop the object. With `autoTick`, this returns at once; use `destroy_synchronous` to wait."""
        self.__destroy_steps.add("destroy")
        if self.conf.autoTick:
            with suppress(RuntimeError):  # an atexit handler cannot start a thread
                threading.Thread(target=self.__shut_down, name="syncobj-destroy", daemon=True).start()
                return
        self.__shut_down()

    def destroy_synchronous(self) -> None:
        """Stop the object and wait until its port and data directory are released."""
        try:
            if (
                is_overridden(self, SyncObj, "destroy")
                and "destroy" not in self.__destroy_steps
                and not _called_by_destroy(self)
            ):
                self.destroy()
        finally:
            self.__shut_down()

    def __shut_down(self) -> None:
        self.__engine.close()
        with self.__destroy_lock:
            if "_doDestroy" not in self.__destroy_steps:
                self.__destroy_steps.add("_doDestroy")
                self._doDestroy()

    def _doDestroy(self) -> None:  # noqa: N802
        self.__destroy_steps.add("_doDestroy")
        self.__engine.close()
        self.__transport.destroy()
        for consumer in self.__engine.state.consumers:
            # The original only detaches the consumer, which would turn the error of a late call into AttributeError.
            if is_overridden(consumer, SyncObjConsumer, "_destroy"):
                consumer._destroy()

    def waitReady(self) -> None:  # noqa: N802
        """Wait until the other nodes can reach this one.

        Raises:
            TransportNotReadyError: The node failed to start.
        """
        self.__engine.bound.wait()
        if self.__engine.failure is not None:
            raise TransportNotReadyError(str(self.__engine.failure)) from self.__engine.failure

    def waitBinded(self) -> None:  # noqa: N802
        """Like `waitReady`, but raise `SyncObjException` on failure."""
        try:
            self.waitReady()
        except TransportNotReadyError as error:
            raise SyncObjException("BindError") from error

    def isReady(self) -> bool:  # noqa: N802
        """Return whether the object has applied every call that was acknowledged before it started.

        A member that has returned with a new data directory, or without one, must also have its vote back.
        Beside PySyncObj's own journal or dump, the cluster must have imported a state.
        It is false again once the object has stopped by itself, for example because its node was removed.
        """
        self.__node_local("isReady")
        self.__engine.begin()
        return self.__engine.ready and not self.__engine.has_failed

    def tick_thread_alive(self) -> bool:
        """Return whether the automatic tick thread is running."""
        self.__node_local("tick_thread_alive")
        return self.__engine.has_tick_thread

    def doTick(self, timeToWait: float = 0.0) -> None:  # noqa: N802, N803
        """Apply new calls and run their callbacks.

        Args:
            timeToWait: Seconds to wait if there is nothing to apply. After `destroy`, the wait is at most 50 ms.

        Raises:
            SyncObjException: `autoTick` is on.
        """
        if self.conf.autoTick:
            raise SyncObjException("doTick requires autoTick=False")
        self.__engine.drive(timeToWait)

    def __tick(self, wait_s: float) -> None:
        self._onTick(wait_s)

    def addOnTickCallback(self, callback: Callable[[], object]) -> None:  # noqa: N802
        """Call `callback` in every tick."""
        self.__engine.on_tick.append(callback)

    def removeOnTickCallback(self, callback: Callable[[], object]) -> None:  # noqa: N802
        """Remove a callback that `addOnTickCallback` added."""
        if callback in self.__engine.on_tick:
            self.__engine.on_tick.remove(callback)

    def forceLogCompaction(self) -> None:  # noqa: N802
        """Replace the calls logged so far with a snapshot, at the end of the current or next tick."""
        self.__engine.compacts = True

    def takeOver(  # noqa: N802
        self,
        journalFile: str | os.PathLike[str] | None = None,  # noqa: N803
        fullDumpFile: str | os.PathLike[str] | None = None,  # noqa: N803
        timeout: float = 60.0,
    ) -> int:
        """Import the state from PySyncObj's own files into the cluster.

        It commits only if no call has changed the state, on any node. The files are not modified.

        Args:
            journalFile: The journal of the most up-to-date PySyncObj node.
            fullDumpFile: The dump of the same node.
            timeout: Seconds allowed.

        Returns:
            The number of calls replayed from the journal after the dump.

        Raises:
            SyncObjException: The cluster already has a state, or the import timed out and may still be applied.
            Unavailable: The node has stopped or failed to start. Nothing was imported.
            InvalidRequest: The files are incomplete or do not match the classes. Nothing was imported.
            OSError: A file cannot be read. Nothing was imported.
        """
        end_s = time.monotonic() + timeout
        engine = self.__engine
        if engine.in_tick:
            raise SyncObjException("takeOver cannot be called from a callback; call it outside the ticks")
        engine.begin()
        with engine.ticked():
            while not engine.is_current or engine.has_failed:
                engine.follower.check()
                if time.monotonic() > end_s:
                    raise SyncObjException("Timeout") from Unavailable(
                        "a majority of the nodes has to run, and all if the cluster is new"
                    )
                polling.sleep(_PAUSE_SECONDS)
            if engine.empty_at() is None:
                raise SyncObjException(_HAS_STATE)
            journal, dump = (None if file is None else Path(file) for file in (journalFile, fullDumpFile))
            state = engine.state
            left = read_files(journal, dump, state.numbered, state.newest, len(state.consumers))
            try:
                is_imported = engine.import_state(pickled(zlib.compress(pickled(left))), end_s)
            except InvalidRequest as error:
                raise SyncObjException(str(error)) from error
            except RaftkvError as error:
                is_late = isinstance(error, Unavailable | Uncertain) and engine.follower.following
                raise SyncObjException("Timeout" if is_late else reason_of(error)) from error
        if not is_imported:
            raise SyncObjException(_HAS_STATE)
        return left.call_count

    # Code versions.

    def getCodeVersion(self) -> int:  # noqa: N802
        """Return the active code version."""
        return self.__engine.state.version

    def setCodeVersion(self, newVersion: int, callback: Callback | None = None) -> None:  # noqa: N802, N803
        """Activate a newer code version on all replicas. A program that lacks it stops applying calls until upgraded.

        Raises:
            SyncObjException: This program lacks the version, or a newer one is active. Nothing happened.
        """
        state = self.__engine.state
        if not state.version <= newVersion <= state.newest:
            raise SyncObjException(
                f"version {newVersion} is not available: {state.version} is in use, and this program has {state.newest}"
            )
        self.__engine.submit(pickled(newVersion), callback, Kind.VERSION)

    def __version_changed(self, before: int, version: int) -> None:
        if self.conf.onCodeVersionChanged is not None:
            self.__engine.in_next_tick(self.conf.onCodeVersionChanged, before, version)

    # The cluster.

    def addNodeToCluster(self, node: str | Node, callback: Callback | None = None) -> None:  # noqa: N802
        """Add `node` to the cluster in the background. `callback` receives None and a `FAIL_REASON` at the end.

        Raises:
            SyncObjException: `dynamicMembershipChange` is off. Nothing happened.
        """
        self.__change("add", node, callback)

    def removeNodeFromCluster(self, node: str | Node, callback: Callback | None = None) -> None:  # noqa: N802
        """Remove `node` from the cluster, which makes it stop. Otherwise like `addNodeToCluster`."""
        self.__change("remove", node, callback)

    def __change(self, verb: str, node: str | Node, callback: Callback | None) -> None:
        if not self.conf.dynamicMembershipChange:
            raise SyncObjException("dynamicMembershipChange is disabled")
        self.__engine.in_background(self.__engine.member.change, verb, _address(node), callback=callback)

    def transferLeadership(self, node: str | Node | None = None, callback: Callback | None = None) -> None:  # noqa: N802
        """Transfer leadership to `node`, by default the most up-to-date one, in the background.

        `callback` receives None and a `FAIL_REASON`, which is NOT_LEADER unless this node is the leader.
        """
        to = None if node is None else _address(node)
        self.__engine.in_background(self.__engine.member.transfer, to, callback=callback)

    def isNodeConnected(self, node: Node) -> bool:  # noqa: N802
        """Return whether `node` is reachable from this node."""
        self.__node_local("isNodeConnected")
        view = self.__view.at(_address(node))
        return view is not None and view.role != "unreachable"

    @property
    def __view(self) -> ClusterStatus:
        return self.__engine.member.cluster()

    @property
    def __own(self) -> MemberStatus:
        member = self.__engine.member
        return member.cluster().node(member.name) or MemberStatus(member.name, "follower")

    def __others(self, follow: bool) -> set[TCPNode]:
        own = self.__engine.member.name
        return {
            _node(node.peer)
            for node in self.__view.nodes
            if node.name != own and node.is_standby is follow and node.peer
        }

    @property
    def selfNode(self) -> TCPNode | None:  # noqa: N802
        """This node, or None if it is read-only."""
        self.__node_local("selfNode")
        return self.__self

    @property
    def otherNodes(self) -> set[TCPNode]:  # noqa: N802
        """The other voters, including those that are still catching up."""
        self.__node_local("otherNodes")
        return self.__others(follow=False) if self.__view.nodes else set(self.__given)

    @property
    def readonlyNodes(self) -> set[TCPNode]:  # noqa: N802
        """The other read-only nodes that are currently reachable."""
        self.__node_local("readonlyNodes")
        gone = {_node(node.peer) for node in self.__view.nodes if node.role == "unreachable" and node.peer}
        return self.__others(follow=True) - gone

    @property
    def raftLastApplied(self) -> int:  # noqa: N802
        """The position of the last call that this object has applied. Positions increase but are not consecutive.

        In a replicated method, ``raftLastApplied + 1`` is the position of that call and is equal on all replicas.
        """
        call = self.__engine.state.running_call
        if call is not None:
            return call.index - 1
        applied = max(self.__engine.state.last_index, self.__own.applied or 0, 1)
        return applied if self.__engine.replayed else applied - 1  # programs wait until it equals raftCommitIndex

    @property
    def raftCommitIndex(self) -> int:  # noqa: N802
        """The last position known to be committed, which never decreases. In a replicated method, the call's position.

        After a start, it is greater than `raftLastApplied` until the object has replayed the node's journal.
        """
        call = self.__engine.state.running_call
        if call is not None:
            return call.index
        return max(self.__engine.state.last_index, self.__own.committed or 0, 1)

    def __offset(self, own: MemberStatus) -> int:
        """Return the offset that converts the node's log indexes to positions and preserves their differences."""
        return max(self.__engine.state.last_index - (own.applied or 0), 0)

    @property
    def raftCurrentTerm(self) -> int:  # noqa: N802
        """The node's term. In a replicated method, the term in which the call was made, equal on all replicas."""
        call = self.__engine.state.running_call
        return self.__view.term if call is None else call.term

    @property
    def hasQuorum(self) -> bool:  # noqa: N802
        """Whether a majority of the voters is reachable and can vote, which one that lost its data cannot."""
        self.__node_local("hasQuorum")
        return self.__view.has_quorum

    @property
    def conf(self) -> SyncObjConf:
        """The configuration. Options are read when they are needed, so they may be changed at run time."""
        conf: SyncObjConf = self.__engine.conf
        return conf

    @property
    def encryptor(self) -> None:
        """Always None. Peers authenticate with the password and do not use PySyncObj's encryptor."""

    def getStatus(self) -> dict[str, Any]:  # noqa: N802
        """Return the status of this node and its peers, with PySyncObj's keys."""
        self.__node_local("getStatus")
        view = self.__engine.member.cluster(now=True)
        own, others, readers = self.__own, self.otherNodes, self.readonlyNodes
        leader, offset = view.node(view.leader), self.__offset(own)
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
            "raft_term": view.term,
        }
        leads = leader is own or self._isLeader()
        known = {
            _node(node.peer): (node.last or 0) + offset
            for node in view.nodes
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
        """Log the result of `getStatus`."""
        status = {name: str(value) for name, value in self.getStatus().items()}
        _events.info("syncobj_status", node=status.pop("self"), **status)

    # The commands of TcpUtility. Each takes the request's arguments and a callback for the reply.

    def __perform(self, words: Words, answer: Answer) -> None:
        perform(self.__transport, self.__engine.in_next_tick, words, answer)

    def _getStatus(self, args: list[Any], callback: Callback) -> None:  # noqa: N802
        callback(self.getStatus(), None)

    def _addNodeToCluster(self, args: list[Any], callback: Callback) -> None:  # noqa: N802
        self.addNodeToCluster(args[0], callback)

    def _removeNodeFromCluster(self, args: list[Any], callback: Callback) -> None:  # noqa: N802
        self.removeNodeFromCluster(args[0], callback)

    def _setCodeVersion(self, args: list[Any], callback: Callback) -> None:  # noqa: N802
        self.setCodeVersion(args[0], callback)

    def _transferLeadership(self, args: list[Any], callback: Callback) -> None:  # noqa: N802
        self.transferLeadership(args[0] if args and args[0] else None, callback)

    # PySyncObj's older method names, which programs still use.

    def _isLeader(self) -> bool:  # noqa: N802
        self.__node_local("_isLeader")
        return self.__engine.role() == 2

    def _getLeader(self) -> TCPNode | None:  # noqa: N802
        self.__node_local("_getLeader")
        leader = self.__view.node(self.__view.leader)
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

    def __already_done(self, *arguments: object) -> None:
        """The original of each hook in `notifications`. The node has done its work by the time an override calls it."""

    _checkCommandsToApply = __setState = __onBecomeLeader = __onLeaderChanged = __already_done  # noqa: N815
    __onNodeConnected = __onNodeDisconnected = __already_done
    __onReadonlyNodeConnected = __onReadonlyNodeDisconnected = __already_done

    # PySyncObj's private attributes, which programs access by their mangled names.
    __conf, __selfNode, __otherNodes, __readonlyNodes = conf, selfNode, otherNodes, readonlyNodes
    __raftCommitIndex, __raftCurrentTerm, __raftLastApplied = raftCommitIndex, raftCurrentTerm, raftLastApplied


_NEVER_CALLED: Final = {name for name in vars(pysyncobj.SyncObj) if name.startswith("_SyncObj__")} - set(vars(SyncObj))
_WITHOUT_OVERRIDE: Final = (
    "PySyncObj's own log, messages and elections do not run. Remove the override, or use _onTick, "
    "conf.onStateChanged or a transportClass with utility commands"
)


def _called_by_destroy(owner: SyncObj) -> bool:
    """Return whether this thread is inside an override of `owner.destroy`, which must then not run again."""
    return any(
        frame.f_code.co_name == "destroy" and any(value is owner for value in frame.f_locals.values())
        for frame, _ in traceback.walk_stack(inspect.currentframe())
    )


def _address(node: str | Node) -> str:
    return in_brackets(str(node.id) if isinstance(node, Node) else node)


def _node(address: str) -> TCPNode:
    """Return the `TCPNode` for `address`, spelled as PySyncObj does."""
    host, _, port = address.rpartition(":")
    return TCPNode(f"{host.strip('[]')}:{port}")


def _consumer(given: Any) -> SyncObjConsumer:
    """Return `given` if it is a consumer, or the consumer that it wraps. Otherwise raise `SyncObjException`."""
    found = given if isinstance(given, SyncObjConsumer) else getattr(given, "_consumer", lambda: None)()
    if not isinstance(found, SyncObjConsumer):
        raise SyncObjException("Consumers must be inherited from SyncObjConsumer")
    return found
