"""`Node`: a cluster node embedded in a Python program, with its own thread and event loop.

It is the same server that `raftkv node` runs, with the same data directory and ports. Signals, standard input and
logging configuration are left to the program.

`run` and `shared_run` do the work; this module checks the arguments and chooses between them.
"""

from __future__ import annotations

import _thread
import asyncio
import dataclasses
import gc
import os
import socket
import threading
import time
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial, wraps
from pathlib import Path
from types import EllipsisType, SimpleNamespace, TracebackType
from typing import TYPE_CHECKING, Any, ClassVar, Final, Literal, NoReturn, ParamSpec, Self, cast

import msgspec

from raftkv.client import AsyncClient, Client
from raftkv.client.embedded import EmbeddedNode
from raftkv.client.portable import Portable
from raftkv.client.url import check_timeout
from raftkv.codec.status import ClusterStatus
from raftkv.errors import DirectoryInUse, InvalidRequest, InvalidSettings, RaftkvError, Unavailable
from raftkv.events import event_logger
from raftkv.forks import per_process
from raftkv.objects import rerun
from raftkv.objects.listener import LeaderListeners, Listener, check_callback
from raftkv.objects.node_file import arguments_in
from raftkv.objects.run import LocalRun, Run, borrowed, runs, with_argument_names
from raftkv.server.settings import (
    Address,
    Limits,
    NodeSettings,
    PathOrUrl,
    Tuning,
    initial_members,
    parse_cluster,
    user_fields,
)
from raftkv.server.startup.preflight import applicable_members
from raftkv.text.files import expand_path
from raftkv.threads import current
from raftkv.tls.client import url_options

if TYPE_CHECKING:
    from raftkv.server.local_reads import LocalReader
    from raftkv.server.peer_transport import ConnectionWrapper

_NO_CLIENT_ADDRESS: Final = Address("127.0.0.1", 0)
"""Placeholder client address of a node without a client port."""
_UNUSED_PORT: Final = 1
_POLL_SECONDS: Final = 0.02
_events: Final = event_logger()
_ARGUMENT_TYPES: Final[tuple[tuple[str, Any, str], ...]] = (
    ("data_dir config tls_cert tls_key tls_ca backup_to", str | os.PathLike | None, "a path, or None"),
    ("name cluster_name", str, "a string"),
    ("peer", str, "a string such as '127.0.0.1:7101'"),
    ("client admin sentinel advertise_client advertise_peer join", str | None, "a 'host:port' string, or None"),
    ("cluster", Mapping | str | None, "a dict of names and addresses, or a string such as 'n1=host:port,n2=host:port'"),
    (
        "standby insecure restored shared tls_auth_clients tls_optional followers_as_masters",
        int | None,
        "True or False",
    ),
    ("secret second_secret backup_key", bytes | None, "bytes, so call encode() on a string"),
    ("timeout", int | float, "a number of seconds"),
    ("password trust_copy notify_keyspace_events", str | None, "a string, or None"),
)

_attaching = per_process(threading.RLock)


class _DefaultAddress(str):
    """A default that can be distinguished from the same address given by a program."""

    __slots__ = ()


_DEFAULT_CLIENT: Final = _DefaultAddress("127.0.0.1:7001")
_DEFAULT_PEER: Final = _DefaultAddress("127.0.0.1:7101")
_P = ParamSpec("_P")


def _completing_arguments(init: Callable[_P, None]) -> Callable[_P, None]:
    """Supply the arguments of `Node` that were left out: from its settings file, and `peer` from `cluster`."""

    @wraps(init)
    def complete(*args: _P.args, **kwargs: _P.kwargs) -> None:
        given: dict[str, Any] = kwargs
        if isinstance(config := given.get("config"), str | os.PathLike):
            overridden = {*given, *(["data_dir"] if args[1:] else []), *(["cluster"] if given.get("join") else [])}
            given |= arguments_in(expand_path(config), overridden)
        cluster, name = given.get("cluster"), given.get("name", "n1")
        if "peer" not in given and given.get("advertise_peer") is None and isinstance(name, str):
            members = _members(cluster) if isinstance(cluster, str) else cluster
            if isinstance(members, Mapping) and name in members:
                given["peer"] = str(members[name])
        init(*args, **kwargs)

    return complete


class Node(EmbeddedNode):
    """A cluster node in this process. Nothing is opened until `start` or the ``with`` block::

        with raftkv.Node("data") as node:
            settings = raftkv.ReplicatedDict(node, "settings")

    Args:
        data_dir: The directory for the log and the state. Only one node may have it open. None makes the node
            ephemeral: it stores its data in memory where the system allows, and restarts empty. It then recovers from
            the other members, provided that a majority of them keeps running.
        config: A settings file of `raftkv node`, which supplies the arguments that are not given.
        name: The node's name, unique in its cluster.
        client: The ``host:port`` on which to accept clients. With None, only this program can use the node.
        peer: The ``host:port`` on which to accept the other nodes. Without it and `advertise_peer`, the node uses its
            own address in `cluster`.
        admin: The ``host:port`` for HTTP health checks and metrics, or None.
        advertise_client: The client address to publish, if it differs from `client`.
        advertise_peer: The peer address to publish, if it differs from `peer`.
        cluster: The initial members and their peer addresses, identical on every node: ``{"n1": "10.0.0.1:7101", …}``
            or ``"n1=10.0.0.1:7101,…"``. It is used only until the cluster has formed. Without `cluster` and `join`, the node forms a one-node
            cluster that others may join. If an existing cluster contacts it during its first start, it joins that
            cluster instead, unless it has no `peer`, `secret` or `cluster_name` either. Such a node stays alone, and
            takes free ports if another cluster uses the default ones; `url` has its address once it runs.
        cluster_name: The cluster's name, identical on every node.
        join: The peer address of a node of a running cluster to join. A node that already has data contacts this
            address when it finds no leader.
        standby: Join as a non-voting standby.
        secret: The shared secret for peer authentication, at least 16 bytes. It does not protect the client port.
        second_secret: Another secret that is as good as `secret`, during a rotation.
        password: The default user's password, which clients on the client port must give. The node's own clients need
            no login, and may do everything.
        insecure: Allow listening on non-loopback addresses without a secret.
        tls_cert: A file with the node's certificate. With `tls_key` and `tls_ca`, it turns on TLS for all ports.
        tls_key: A file with the certificate's private key.
        tls_ca: A file with the CAs that issue the certificates of nodes and clients.
        tls_auth_clients: Require a certificate from clients on the client port.
        tls_optional: Also allow connections without TLS, while a running cluster switches to TLS.
        backup_to: The directory or fsspec URL to which the leader writes scheduled backups. Set it on every node.
        backup_key: The passphrase that encrypts them, at least 16 bytes of UTF-8 text.
        timeout: Seconds that `start` waits for the cluster to serve. That needs a majority of the members, or all of
            them for a new cluster.
        initial_cluster_state: "existing" once the cluster has been founded. A node without data then joins the others
            in `cluster`, and never founds an empty cluster.
        restored: Declare that the data directory was restored from a backup or a machine snapshot.
        trust_copy: The code of an old-copy alarm to override. Writes that the directory lacks may then be lost.
        shared: Let all processes that name `data_dir` use one node, as the workers of a web server must. One of them
            runs it, the others attach to it, and another takes over when that one exits. Forked children attach too.
        sentinel: The ``host:port`` on which to answer as a Redis Sentinel, or None.
        notify_keyspace_events: The keyspace notifications to publish, such as ``KEA``.
        followers_as_masters: Report the role master even as a follower, for Redis clients that refuse a replica.
        numbers: Any other integer setting of a node, such as ``election_timeout_ms=2000``.

    Raises:
        InvalidSettings: An argument is invalid. The message says why.
    """

    _LOCK_WAIT_SECONDS: ClassVar[float] = 10.0
    """How long a node waits for a directory that another process is releasing."""
    _TAKES_OVER: ClassVar[bool] = True
    """Whether a node replaces one that this process has started in the same place."""
    _TRUST_COPY_SYNTAX: ClassVar[str] = 'trust_copy="{}"'

    @_completing_arguments
    def __init__(
        self,
        data_dir: str | os.PathLike[str] | EllipsisType | None = ...,
        *,
        config: str | os.PathLike[str] | None = None,
        name: str = "n1",
        client: str | None = _DEFAULT_CLIENT,
        peer: str = _DEFAULT_PEER,
        admin: str | None = None,
        advertise_client: str | None = None,
        advertise_peer: str | None = None,
        cluster: Mapping[str, str] | str | None = None,
        cluster_name: str = "raftkv",
        join: str | None = None,
        standby: bool = False,
        secret: bytes | None = None,
        second_secret: bytes | None = None,
        password: str | None = None,
        insecure: bool = False,
        tls_cert: str | os.PathLike[str] | None = None,
        tls_key: str | os.PathLike[str] | None = None,
        tls_ca: str | os.PathLike[str] | None = None,
        tls_auth_clients: bool = False,
        tls_optional: bool = False,
        backup_to: str | os.PathLike[str] | None = None,
        backup_key: bytes | None = None,
        timeout: float = 60.0,
        initial_cluster_state: Literal["new", "existing"] = "new",
        restored: bool = False,
        trust_copy: str | None = None,
        shared: bool = False,
        sentinel: str | None = None,
        notify_keyspace_events: str | None = None,
        followers_as_masters: bool = False,
        **numbers: int,
    ) -> None:
        if data_dir is ...:
            kind = TypeError if config is None else InvalidSettings
            raise kind("data_dir is missing; give a directory, None, or a config file that sets it")
        _check_types(locals())
        limits, tuning = _numbers(Limits, numbers), _numbers(Tuning, numbers)
        if numbers:
            raise InvalidSettings(
                f"there is no integer setting {min(numbers)}; see the settings reference in the manual"
            )
        if shared and (data_dir is None or not hasattr(socket, "AF_UNIX")):
            raise InvalidSettings("shared=True needs a data_dir, on a system with Unix sockets")
        default_ports = _default_ports(SimpleNamespace(**locals()))
        if cluster is None and join is None:
            cluster = {name: advertise_peer or peer}
        try:
            self._settings = _settings_from(SimpleNamespace(**locals()), Limits(**limits), Tuning(**tuning))
        except InvalidSettings as error:
            raise with_argument_names(error) from None
        self._timeout_s = check_timeout(timeout)
        self._changing = threading.RLock()
        self._run: Run | None = None
        self._shared = bool(shared)
        self._in_block = False
        self._is_open = False
        """Whether the program has started this node and not closed it. Its run may have passed to `_successor`."""
        self._successor: Node | None = None
        """The node that has taken this one's place, and that serves this one's objects."""
        self._predecessors = weakref.WeakSet[Node]()
        self._notebook: Mapping[str, object] | None = None
        """The notebook in which a variable held this node when another was created."""
        _mark_notebook_nodes()
        self._script_run = rerun.ScriptRun()
        self._leader_listeners = self._new_leader_listeners()
        self._awaiting_start: list[tuple[int, Callable[[], object]]] = []
        self.greet: ConnectionWrapper | None = None
        """Hook that wraps each peer-port connection, to serve another protocol there. Applies from the next start."""
        self.elsewhere: Sequence[Address] = ()
        """Extra peer addresses to try when no leader is found, for members that have moved. Applies from the next
        start."""

    @property
    def name(self) -> str:
        """The node's name."""
        return self._settings.name

    @property
    def url(self) -> str:
        """A URL for local clients that connects to this node only. It is unusable if the node has no client port.

        With TLS, it names the node's CA file, and the node's own certificate if clients need one.
        """
        run = (self._successor or self)._run
        if run is not None and self._shared and self._settings.default_ports:
            run = self._live_run()  # a forked child must attach before it can ask
        return _url(_in_use(self._settings, run))

    @property
    def _plain_url(self) -> str:
        return _plain_url(self._settings)

    def portable(self) -> Portable:
        """Describe a client through which another process reaches the node. Objects use it when they are pickled.

        Raises:
            InvalidRequest: The node is not shared and has no client port.
        """
        return _portable(self._settings, self._shared, (self._successor or self)._run)

    def __reduce__(self) -> NoReturn:
        raise InvalidRequest(
            f"the node {self.name} cannot be pickled; pass an object that uses it, such as a ReplicatedDict, or create "
            "the node with shared=True in each process"
        )

    @property
    def running(self) -> bool:
        """Whether the node has been started and not closed."""
        with rerun.ownership_lock():
            return (self._successor or self)._run is not None

    @property
    def client(self) -> Client[bytes]:
        """The node's thread-safe client.

        A write returns after this node has applied it, so later local reads in this program see it.

        Raises:
            Unavailable: The node is not running. The message says why.
            InvalidRequest: This process is a forked child of the one that runs the node.
        """
        return self._live_run().client

    @property
    def async_client(self) -> AsyncClient[bytes]:
        """The node's client for the running event loop. Raises like `client`, or `RuntimeError` outside a loop."""
        return self._live_run().async_client()

    @property
    def state(self) -> LocalReader:
        """Direct read access to the node's local state. Raises like `client`."""
        return self._live_run().state

    @property
    def leader(self) -> str | None:
        """The name of the leader as this node knows it. None during an election, and while the node is not running."""
        with suppress(Unavailable):
            return self._live_run().leader()
        return None

    @property
    def is_leader(self) -> bool:
        """Whether this node considers itself the leader.

        A deposed leader learns of it late, and all processes of a shared node get the same answer. To let exactly one
        process do something, use a `raftkv.Election`.
        """
        return self.leader == self.name

    def status(self) -> ClusterStatus:
        """Return the cluster as this node sees it: its ``leader``, ``term``, ``nodes`` and ``failures_tolerated``.

        It needs no majority. Raises like `client`.
        """
        return msgspec.json.decode(self.client.execute("RAFTKV.STATUS"), type=ClusterStatus)

    def on_leader_change(self, callback: Callable[[str | None], object]) -> Listener:
        """Call ``callback(leader)`` in a background thread whenever `leader` changes. Exceptions are logged.

        The leader is checked 20 times a second, so a shorter election is reported as one change. The callback stays
        registered when the node restarts, but not in a forked child.
        """
        check_callback("callback", callback)
        if self._run is not None:
            self._live_run()
        return self._leader_listeners.add(callback)

    def when_started(self, callback: Callable[[], object]) -> None:
        """Call `callback` once: now if the node is running, and otherwise when this process next starts it."""
        self._awaiting_start.append((os.getpid(), callback))
        if self.running:
            self._report_start()

    def _report_start(self) -> None:
        while True:
            try:
                process, callback = self._awaiting_start.pop()
            except IndexError:
                return
            if process == os.getpid():
                callback()

    def _new_leader_listeners(self) -> LeaderListeners:
        return LeaderListeners(self.name, lambda: self.leader, lambda: self.running)

    def _resume_listeners(self) -> None:
        for node in (self, *self._open_predecessors()):
            node._leader_listeners.resume()

    def _live_run(self) -> Run:
        owner, run = self, self._run
        if run is None:
            with rerun.ownership_lock():
                owner = self._successor or self
                run = owner._run
        if run is None:
            raise Unavailable(f"the node {self.name} is not running: call start() or use a with block")
        if owner._shared and run.process != os.getpid():
            run = owner._attach_after_fork(run)
        run.check()
        return run

    def _attach_after_fork(self, inherited: Run) -> Run:
        with _attaching():
            run = self._run
            if run is None or run is inherited:
                self._changing, self._leader_listeners = threading.RLock(), self._new_leader_listeners()
                run = self._run = self._new_run()
            return run

    def _new_run(self) -> Run:
        run = self._open_run()
        run.portable = partial(_portable, self._settings, self._shared, run)
        return run

    @property
    def _lock_wait_s(self) -> float:
        """A wait that is shorter than the timeout leaves time for its own error, which says more."""
        return min(self._LOCK_WAIT_SECONDS, 0.8 * self._timeout_s)

    def _open_run(self) -> Run:
        if self.name in borrowed:
            from raftkv.objects.local_client import AttachedReader

            return Run(self.name, self._plain_url, AttachedReader(), borrowed[self.name])
        lock_wait_s = self._lock_wait_s
        settings = self._settings
        if settings.data_dir is None or not self._shared:
            return LocalRun(settings, self._plain_url, self.greet, self.elsewhere, lock_wait_s)
        from raftkv.objects.shared_run import SharedRun

        start_node = partial(LocalRun, settings, self._plain_url, self.greet, self.elsewhere, lock_wait_s)
        return SharedRun(self.name, self._plain_url, settings.data_dir, start_node)

    def _take_over(self) -> Run | None:
        """Take the place of the nodes that this process has started there. Return the run of one that can continue.

        A node inside its ``with`` block stays. So do nodes that can run beside this one, unless nothing refers to them.
        """
        for earlier in (found := rerun.running_in_place_of(self._settings)):
            node = earlier.handle()
            if not isinstance(node, Node) or not (self._TAKES_OVER and node._TAKES_OVER):
                continue
            if node._in_block or self._runs_beside(node):
                continue
            with node._changing:
                if node._run is earlier.run and self._can_continue(node, earlier):
                    self._succeed(node, earlier.run)
                    return earlier.run
            self._replace(node, earlier)
        node = None  # or the last one would count as referenced
        rerun.end_unreferenced([each for each in found if each.run in runs])
        return None

    def _replace(self, node: Node, started: rerun.Started) -> None:
        """Stop `node`, whose run cannot continue under this one."""
        with suppress(Unavailable):
            rerun.check_new_ports(self._settings, _in_use(node._settings, started.run))
        if not started.has_directory(self._settings):  # their data is gone, so they have nothing to return to
            for handle in (node, *node._open_predecessors()):
                handle._is_open = False
        node._stop_run()
        if self._settings.data_dir is not None:
            self._succeed(node, None)

    def _succeed(self, node: Node, run: Run | None) -> None:
        """Serve the objects of `node` and of its predecessors from now on. With `run`, continue that run of `node`."""
        with rerun.ownership_lock():
            if run is not None:
                self._settings, self._run, node._run = node._settings, run, None
            self._successor = None
            for handle in (node, *node._predecessors):
                if handle is node or handle._successor is node:
                    handle._successor = self
                    self._predecessors.add(handle)

    def _open_predecessors(self) -> list[Node]:
        with rerun.ownership_lock():
            return [node for node in self._predecessors if node._successor is self and node._is_open]

    def _was_rerun(self, later: Node) -> bool:
        """Return whether a notebook or a script has assigned this node's variable again, so that it will not be closed."""
        if later._script_run.replaces(self._script_run, self, later):
            return True
        return self._notebook is not None and not any(value is self for value in rerun.variables_in(self._notebook))

    def _give_back(self, *, refused: bool) -> None:
        """Leave the directory to an earlier node that the program holds open, because this one closes or was `refused`."""
        found = [started for started in rerun.running_in_place_of(self._settings) if started.run is self._run]
        if not refused:
            if not found or not found[0].has_directory(self._settings) or not found[0].is_alive():
                return
            gc.collect()  # a node is part of a reference cycle
        holders = [node for node in self._open_predecessors() if refused or not node._was_rerun(self)]
        for node in sorted(holders, key=lambda node: node._settings != self._settings):
            with node._changing:
                if not node._is_open:
                    continue
                if found and node._can_continue(self, found[0]):
                    node._succeed(self, found[0].run)
                    rerun.remember(node, node._settings, found[0].run)
                else:
                    self._stop_run()
                    node._succeed(self, None)
                    node._restart_run()
                self._successor = None
                if node._run is not None:
                    node._run.state.clear_cache()  # or this node's dicts would still answer from it
                return

    def _restart_run(self) -> None:
        """Run with this node's own arguments again. A failure is not the caller's, who is closing another node."""
        try:
            run = self._run = self._take_over() or self._new_run()
            rerun.remember(self, self._settings, run)
            self._resume_listeners()
            run.wait_until_it_listens(self._timeout_s)
            run.wait_until_it_serves(min(self._timeout_s, self._LOCK_WAIT_SECONDS))
        except RaftkvError as error:
            _events.warning("node_not_resumed", node=self.name, reason=str(error))

    def _wait_for_blocks(self, place_lock: threading.Condition) -> None:
        """Wait for the end of a ``with`` block after which an earlier node goes on, so that the directory stays locked."""
        end_s = time.monotonic() + self._lock_wait_s
        while any(self._waits_for(started.handle()) for started in rerun.running_in_place_of(self._settings)):
            if time.monotonic() > end_s:
                raise DirectoryInUse(f"{self._settings.data_dir} is in use by a node inside its with block")
            place_lock.wait(_POLL_SECONDS)

    def _waits_for(self, node: object) -> bool:
        if not isinstance(node, Node) or node is self or self._runs_beside(node):
            return False
        return node._in_block and (not node._is_open or bool(node._open_predecessors()))

    def _runs_beside(self, other: Node) -> bool:
        """Return whether both are shared, or this one is ephemeral and may choose other ports."""
        if self._settings.data_dir is None:
            return bool(self._settings.default_ports)
        return self._shared and other._shared

    def _can_continue(self, other: Node, started: rerun.Started) -> bool:
        """Return whether a restart would change nothing, so that calls in other threads need not be interrupted."""
        return (
            (self._settings, self._shared, self.greet, self.elsewhere)
            == (other._settings, other._shared, other.greet, other.elsewhere)
            and started.is_alive()
            and started.has_directory(self._settings)
        )

    def start(self, *, serving: bool = True) -> Self:
        """Start the node and return it. It runs until `close`.

        If this process already runs a node of this name in the same directory, outside a ``with`` block, this one takes
        its place and serves its objects. That lets a notebook cell or a Streamlit script run again. The earlier
        one continues if this start fails, or if the program still holds it open when this one is closed.

        Args:
            serving: If true, wait until the node has applied every write acknowledged so far, which needs a majority.
                An ephemeral node is also a voter by then, so the next node can be restarted safely. If false, wait only
                until the other nodes can reach it.

        Raises:
            InvalidRequest: The node is already running.
            InvalidSettings: The data directory belongs to another node or holds a one-node cluster that contradicts
                `cluster` or `join`, an address is in use, or gevent or eventlet has patched threading.
            DirectoryInUse: Another node still has the directory after 10 seconds, or within `timeout`.
            Corrupt, StorageError: The data directory is unusable.
            Unavailable: The cluster did not serve in time. The message names the cause. The node has been stopped again.
        """
        if str(_thread.start_new_thread.__module__).partition(".")[0] in ("gevent", "eventlet"):
            raise InvalidSettings(
                "gevent or eventlet has patched threading, so an embedded node would block all greenlets forever; "
                "run `raftkv node` as a separate process and use raftkv.connect"
            )
        place_lock = rerun.lock_for(self._settings)
        with place_lock:
            self._wait_for_blocks(place_lock)
            run = self._begin_run()
            self._resume_listeners()
            self._report_start()
            try:
                run.wait_until_it_listens(self._timeout_s)
            except BaseException:
                self._close_handle(refused=True)
                raise
            rerun.remember(self, self._settings, run)
        try:
            if serving:
                run.wait_until_it_serves(self._timeout_s)
        except BaseException:
            self._close_handle(refused=True)
            raise
        return self

    def _begin_run(self) -> Run:
        if self._shared and self._run is not None and self._run.process != os.getpid():
            return self._attach_after_fork(self._run)
        with self._changing:
            if self._run is not None:
                self._run.check()
                raise InvalidRequest(f"the node {self.name} has been started already")
            if self._settings.tls is not None:
                self._settings.tls.reload()
            try:
                run = self._run = self._take_over() or self._new_run()
            except BaseException:
                self._give_back(refused=True)
                raise
            self._successor, self._is_open = None, True
            return run

    def reload_tls(self) -> None:
        """Read the TLS files again, as SIGHUP makes `raftkv node` do. New connections use them.

        With ``shared=True``, call it in every process.

        Raises:
            InvalidSettings: The node has no TLS, or the files are unusable. The previous ones stay in use.
        """
        from raftkv.server.reload import reload_tls

        if self._settings.tls is None:
            raise InvalidSettings(f"the node {self.name} has no TLS files; give tls_cert, tls_key and tls_ca")
        reload_tls(self._settings)

    def wait(self, timeout: float) -> None:
        """Wait until the node serves, after ``start(serving=False)``.

        Raises:
            Unavailable: The node has stopped, or does not serve within `timeout` seconds.
        """
        with rerun.ownership_lock():
            run = (self._successor or self)._run
        if run is None:
            raise Unavailable(f"the node {self.name} is not running")
        (self._live_run() if self._shared else run).wait_until_it_serves(check_timeout(timeout))

    def close(self) -> None:
        """Shut the node down gracefully: finish running requests and transfer leadership.

        The node can be started again. Closing a stopped node does nothing. A shared node continues in another
        process, if one is attached. A node also continues while the program holds another open `Node` of its directory.

        Raises:
            StorageError: The shutdown timed out because the disk hangs.
        """
        if self._run is not None and self._run.process != os.getpid():
            if self._shared:
                self._changing, self._run = threading.RLock(), None
            return
        if current.serves_node:  # a finalizer, whose thread must go on for the node to stop
            threading.Thread(target=self.close, name=f"raftkv-{self.name}-close", daemon=True).start()
            return
        self._close_handle(refused=False)

    def _close_handle(self, *, refused: bool) -> None:
        with self._changing:
            self._is_open = False
        if not self._open_predecessors():
            self._stop_run()
            return
        with rerun.lock_for(self._settings), self._changing:
            self._give_back(refused=refused)
            for node in self._open_predecessors():
                node._is_open = False
            self._stop_run()

    def _stop_run(self) -> None:
        with self._changing:
            run = self._run
            if run is not None:
                run.end()
                rerun.forget(run)
                self._run = run if run.failed else None
            self._in_block = False
        if self._shared and run is not None:
            rerun.end_unreferenced(rerun.running_in_place_of(self._settings))

    def __enter__(self) -> Self:
        was_in_block, self._in_block = self._in_block, True
        try:
            return self.start()
        except BaseException:
            self._in_block = was_in_block
            raise

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        try:
            return await asyncio.to_thread(self.__enter__)
        except asyncio.CancelledError:  # the thread keeps waiting in start() until the node is closed
            await asyncio.to_thread(self.close)
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await asyncio.to_thread(self.close)


def _mark_notebook_nodes() -> None:
    """Note which nodes are in the variables of a notebook, before a cell that runs again assigns a new one."""
    namespace = rerun.notebook_namespace()
    for value in rerun.variables_in(namespace):
        if issubclass(type(value), Node):  # isinstance would evaluate lazy proxies
            cast("Node", value)._notebook = namespace


def _default_ports(given: SimpleNamespace) -> tuple[str, ...]:
    """Return the addresses that the node may replace: those left out, if no argument refers to other nodes."""
    of_a_member = (given.cluster, given.join, given.advertise_peer, given.secret, given.tls_cert, given.restored)
    is_named = given.cluster_name != NodeSettings.cluster_name or given.initial_cluster_state != "new"
    if any(of_a_member) or is_named or not isinstance(given.peer, _DefaultAddress):
        return ()
    return ("peer", "client") if isinstance(given.client, _DefaultAddress) and not given.advertise_client else ("peer",)


def _in_use(settings: NodeSettings, run: Run | None) -> NodeSettings:
    """Return `settings` with the client port that `run` has taken."""
    if run is None or "client" not in settings.default_ports or (port := run.client_port()) == settings.client.port:
        return settings
    return dataclasses.replace(settings, client=Address(settings.client.host, port), called=str)


def _url(settings: NodeSettings) -> str:
    tls = settings.tls
    if tls is None or settings.private:
        return _plain_url(settings)
    files = url_options(tls.ca, tls.cert, tls.key) if tls.auth_clients else url_options(tls.ca)
    return f"raftkvs://{settings.client_address}?discover=no&{files}"  # the certificate is for that address


def _plain_url(settings: NodeSettings) -> str:
    """Return the URL for in-process connections, which need no TLS."""
    address = settings.client
    host = {"0.0.0.0": "127.0.0.1", "*": "127.0.0.1", "::": "::1"}.get(address.host, address.host)  # noqa: S104 # not bound
    return f"raftkv://{Address(host, address.port or _UNUSED_PORT)}?discover=no"


def _portable(settings: NodeSettings, shared: bool, run: Run | None) -> Portable:
    if shared and settings.data_dir is not None:
        from raftkv.storage.meeting_point import socket_path

        return Portable.of_url(_plain_url(settings), shared_socket=socket_path(settings.data_dir))
    if settings.private:
        raise InvalidRequest(
            f"another process cannot reach the node {settings.name}; create it with shared=True or a client address"
        )
    return Portable.of_url(
        _url(_in_use(settings, run)), None if settings.password is None else settings.password.decode()
    )


def _path(path: str | os.PathLike[str] | None) -> Path | None:
    """Return an absolute path, because the program may change its working directory."""
    return None if path is None else expand_path(path).absolute()


def _backup_location(where: str) -> PathOrUrl:
    return PathOrUrl(where if "://" in where or not where.strip() else str(_path(where)))


def _address(text: str | None, what: str) -> Address | None:
    return None if text is None else Address.parse(text, what=what)


def _numbers(owner: type, given: dict[str, int]) -> dict[str, Any]:
    """Remove the settings of the struct `owner` from `given` and return them, checked against the CLI's bounds.

    Raises:
        InvalidSettings: A value is out of range.
    """
    taken = {}
    for field in user_fields(owner):
        if field.name in given:
            value, least, most = given.pop(field.name), field.about.minimum, field.about.maximum
            if (
                not isinstance(value, int)
                or (least is not None and value < least)
                or (most is not None and value > most)
            ):
                raise InvalidSettings(f"{field.name} is {value!r}; it must be an integer from {least} to {most}")
            taken[field.name] = value
    return taken


def _settings_from(given: SimpleNamespace, limits: Limits, tuning: Tuning) -> NodeSettings:
    """Return the settings for the arguments of `Node`, whose types have been checked."""
    directory = _path(given.data_dir)
    own_peer = _address(given.advertise_peer, "advertise_peer") or Address.parse(given.peer, what="peer")
    members = None if given.cluster is None else _members(given.cluster)
    return NodeSettings(
        name=given.name,
        data_dir=directory,
        client=Address.parse(given.client, what="client") if given.client is not None else _NO_CLIENT_ADDRESS,
        embedded=True,
        private=given.client is None,
        default_ports=given.default_ports,
        peer=Address.parse(given.peer, what="peer"),
        admin=_address(given.admin, "admin"),
        sentinel=_address(given.sentinel, "sentinel"),
        notify_keyspace_events=given.notify_keyspace_events,
        followers_as_masters=bool(given.followers_as_masters),
        advertise_client=_address(given.advertise_client, "advertise_client"),
        advertise_peer=_address(given.advertise_peer, "advertise_peer"),
        cluster=applicable_members(members, given.name, directory, own_peer, _address(given.join, "join")),
        cluster_name=given.cluster_name,
        join=_address(given.join, "join"),
        standby=given.standby,
        initial_cluster_state=given.initial_cluster_state,
        restored=given.restored,
        trust_copy=given.trust_copy,
        secret=given.secret,
        second_secret=given.second_secret,
        password=None if given.password is None else given.password.encode(),
        insecure=given.insecure,
        tls_cert=_path(given.tls_cert),
        tls_key=_path(given.tls_key),
        tls_ca=_path(given.tls_ca),
        tls_auth_clients=bool(given.tls_auth_clients),
        tls_optional=bool(given.tls_optional),
        backup_to=None if given.backup_to is None else _backup_location(os.fspath(given.backup_to)),
        backup_key=None if given.backup_key is None else given.backup_key.strip(),  # as when it is read from a file
        limits=limits,
        tuning=tuning,
        trust_copy_syntax=given.self._TRUST_COPY_SYNTAX,
        called=lambda setting: setting.removesuffix("_file"),
    )


def _check_types(arguments: dict[str, object]) -> None:
    """Raise `InvalidSettings`, naming the first of `Node`'s `arguments` that has the wrong type."""
    for names, types, wanted in _ARGUMENT_TYPES:
        for name in names.split():
            if not isinstance(arguments[name], types):
                raise InvalidSettings(f"{name} has type {type(arguments[name]).__name__}; it must be {wanted}")
    if isinstance(cluster := arguments["cluster"], Mapping):
        for member, address in cluster.items():
            if not isinstance(member, str) or not isinstance(address, str):
                raise InvalidSettings(
                    f"cluster has the item {member!r}: {address!r}; it must map names to 'host:port' strings"
                )


def _members(cluster: Mapping[str, str] | str) -> dict[str, Address]:
    return (
        parse_cluster(cluster, what="cluster") if isinstance(cluster, str) else initial_members(cluster, what="cluster")
    )
