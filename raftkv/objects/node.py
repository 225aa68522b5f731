"""`Node`: a cluster node embedded in a Python program, with its own thread and event loop.

It is the same server that `raftkv node` runs, with the same data directory and ports. Signals, standard input and
logging configuration are left to the program.

A node shuts down gracefully before the interpreter exits, even if the program never closes it. A forked child does not
inherit the node and gets an error if it tries to use it.
"""

from __future__ import annotations

import _thread
import asyncio
import ctypes
import os
import re
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self

from raftkv.client import AsyncClient, Client
from raftkv.client.url import check_timeout
from raftkv.errors import InvalidRequest, InvalidSettings, RaftkvError, StorageError, Unavailable
from raftkv.objects.at_exit import run_last
from raftkv.server.settings import Address, Limits, NodeSettings, Tuning, initial_members, user_fields
from raftkv.text.files import expand_path

if TYPE_CHECKING:
    from raftkv.server.local_reads import LocalReader
    from raftkv.server.peer_transport import ConnectionWrapper

_PROBE_SECONDS: Final = 0.5
"""Timeout of each probe of a starting node. Between probes, the starter checks that the node still runs."""
_PAUSE_SECONDS: Final = 0.02
_NO_CLIENT_ADDRESS: Final = Address("127.0.0.1", 0)
"""Placeholder client address of a node without a client port."""
_UNUSED_PORT: Final = 1
_STOP_SECONDS: Final = 30.0
"""Time allowed for a graceful shutdown, which transfers leadership and closes the files."""


class Node:
    """A cluster node in this process. Nothing is opened until `start` or the ``with`` block::

        with raftkv.Node("data") as node:
            settings = raftkv.ReplicatedDict(node, "settings")

    Args:
        data_dir: The directory for the log and the state. Only one node may have it open. None makes the node
            ephemeral: it stores its data in memory where the system allows, and restarts empty. It then recovers from
            the other members, provided that a majority of them keeps running.
        name: The node's name, unique in its cluster.
        client: The ``host:port`` on which to accept clients. With None, only this program can use the node.
        peer: The ``host:port`` on which to accept the other nodes.
        admin: The ``host:port`` for HTTP health checks and metrics, or None.
        advertise_client: The client address to publish, if it differs from `client`.
        advertise_peer: The peer address to publish, if it differs from `peer`.
        cluster: The initial members and their peer addresses, identical on every node: ``{"n1": "10.0.0.1:7101", …}``.
            It is used only until the cluster has formed. Without `cluster` and `join`, the node forms a one-node
            cluster that others may join. If an existing cluster contacts it during its first start, it joins that
            cluster instead.
        cluster_name: The cluster's name, identical on every node.
        join: The peer address of a node of a running cluster to join. A node that already has data contacts this
            address when it finds no leader.
        standby: Join as a non-voting standby.
        secret: The shared secret for peer authentication, at least 16 bytes. It does not protect the client port.
        insecure: Allow listening on non-loopback addresses without a secret.
        timeout: Seconds that `start` waits for the cluster to serve. That needs a majority of the members, or all of
            them for a new cluster.
        restored: Declare that the data directory was restored from a backup or a machine snapshot.
        trust_copy: The code of an old-copy alarm to override. Writes that the directory lacks may then be lost.
        numbers: Any other integer setting of a node, such as ``election_timeout_ms=2000``.

    Raises:
        InvalidSettings: An argument is invalid. The message says why.
    """

    def __init__(
        self,
        data_dir: str | os.PathLike[str] | None,
        *,
        name: str = "n1",
        client: str | None = "127.0.0.1:7001",
        peer: str = "127.0.0.1:7101",
        admin: str | None = None,
        advertise_client: str | None = None,
        advertise_peer: str | None = None,
        cluster: Mapping[str, str] | None = None,
        cluster_name: str = "raftkv",
        join: str | None = None,
        standby: bool = False,
        secret: bytes | None = None,
        insecure: bool = False,
        timeout: float = 60.0,
        restored: bool = False,
        trust_copy: str | None = None,
        **numbers: int,
    ) -> None:
        limits, tuning = _numbers(Limits, numbers), _numbers(Tuning, numbers)
        if numbers:
            raise InvalidSettings(
                f"there is no integer setting {min(numbers)}; see the settings reference in the manual"
            )
        if not isinstance(secret, bytes | None):
            raise InvalidSettings(
                f"secret has type {type(secret).__name__}; it must be bytes, so call encode() on a string"
            )
        if cluster is None and join is None:
            cluster = {name: advertise_peer or peer}
        try:
            self._settings = NodeSettings(
                name=name,
                data_dir=None if data_dir is None else expand_path(data_dir),
                client=Address.parse(client, what="client") if client is not None else _NO_CLIENT_ADDRESS,
                private=client is None,
                peer=Address.parse(peer, what="peer"),
                admin=_address(admin, "admin"),
                advertise_client=_address(advertise_client, "advertise_client"),
                advertise_peer=_address(advertise_peer, "advertise_peer"),
                cluster=None if cluster is None else initial_members(cluster, what="cluster"),
                cluster_name=cluster_name,
                join=_address(join, "join"),
                standby=standby,
                restored=restored,
                trust_copy=trust_copy,
                secret=secret,
                insecure=insecure,
                limits=Limits(**limits),
                tuning=Tuning(**tuning),
                called=lambda setting: setting.removesuffix("_file"),
            )
        except InvalidSettings as error:
            raise _with_argument_names(error) from None
        self._timeout_s = check_timeout(timeout)
        self._changing = threading.Lock()
        self._run: _Run | None = None
        self.greet: ConnectionWrapper | None = None
        """Hook that wraps each peer-port connection, to serve another protocol there. It applies from the next start.
        """
        self.elsewhere: Sequence[Address] = ()
        """Extra peer addresses to try when no leader is found, for members that have moved. Applies from the next
        start."""

    @property
    def name(self) -> str:
        """The node's name."""
        return self._settings.name

    @property
    def url(self) -> str:
        """A URL for local clients that connects to this node only. It is unusable if the node has no client port."""
        address = self._settings.client
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(address.host, address.host)  # noqa: S104 # not bound
        return f"raftkv://{Address(host, address.port or _UNUSED_PORT)}?discover=no"

    @property
    def running(self) -> bool:
        """Whether the node has been started and not closed."""
        return self._run is not None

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

    def _live_run(self) -> _Run:
        run = self._run
        if run is None:
            raise Unavailable(f"the node {self.name} is not running: call start() or use a with block")
        run.check()
        return run

    def start(self, *, serving: bool = True) -> Self:
        """Start the node and return it. It runs until `close`.

        Args:
            serving: If true, wait until the node has applied every write acknowledged so far, which needs a majority.
                An ephemeral node is also a voter by then, so the next node can be restarted safely. If false, wait only
                until the other nodes can reach it.

        Raises:
            InvalidRequest: The node is already running.
            InvalidSettings: The data directory belongs to another node or holds a one-node cluster that contradicts
                `cluster` or `join`, an address is in use, or gevent or eventlet has patched threading.
            DirectoryInUse, Corrupt, StorageError: The data directory is unusable.
            Unavailable: No majority was reachable in time. The node has been stopped again.
        """
        if str(_thread.start_new_thread.__module__).partition(".")[0] in ("gevent", "eventlet"):
            raise InvalidSettings(
                "gevent or eventlet has patched threading, so an embedded node would block all greenlets forever; "
                "run `raftkv node` as a separate process and use raftkv.connect"
            )
        with self._changing:
            if self._run is not None:
                self._run.check()
                raise InvalidRequest(f"the node {self.name} has been started already")
            if self.name in _borrowed:
                self._run = _BorrowedRun(self.name, self.url, _borrowed[self.name])
                return self
            self._run = run = _Run(self._settings, self.url, self.greet, self.elsewhere)
        try:
            run.wait_until_it_listens(self._timeout_s)
            if serving:
                run.wait_until_it_serves(self._timeout_s)
        except BaseException:
            self.close()
            raise
        return self

    def wait(self, timeout: float) -> None:
        """Wait until the node serves, after ``start(serving=False)``.

        Raises:
            Unavailable: The node has stopped, or does not serve within `timeout` seconds.
        """
        if self._run is None:
            raise Unavailable(f"the node {self.name} is not running")
        self._run.wait_until_it_serves(check_timeout(timeout))

    def close(self) -> None:
        """Shut the node down gracefully: finish running requests and transfer leadership.

        The node can be started again. Closing a stopped node does nothing.

        Raises:
            StorageError: The shutdown timed out because the disk hangs.
        """
        if self._run is not None and self._run.process != os.getpid():
            return
        with self._changing:
            run = self._run
            if run is not None:
                run.end()
                self._run = run if run.failed else None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        try:
            return await asyncio.to_thread(self.start)
        except asyncio.CancelledError:  # the thread keeps waiting in start() until the node is closed
            await asyncio.to_thread(self.close)
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await asyncio.to_thread(self.close)


class _Run:
    """One run of a node, from start to stop: its server, thread, event loop and clients."""

    def __init__(
        self, settings: NodeSettings, url: str, greet: ConnectionWrapper | None, elsewhere: Sequence[Address]
    ) -> None:
        # Imported late, so that a program that only uses remote objects does not load RocksDB.
        from raftkv.server.process.main import new_event_loop
        from raftkv.server.server import Server

        self._join = settings.join
        self._ephemeral = settings.data_dir is None
        self._server = Server(settings, greet, elsewhere)
        self._open_clients(settings.name, url, self._server.local_reader(), self._server.connect)
        self._loop = new_event_loop()
        self._unpaused = threading.Event()
        self._unpaused.set()
        self._listening = threading.Event()
        # A daemon thread, so that a hung disk cannot block interpreter exit.
        self._thread = threading.Thread(target=self._main, name=f"raftkv-{settings.name}", daemon=True)
        self._thread.start()
        _running.add(self)
        run_last(_end_all, final=True)

    def _open_clients(self, name: str, url: str, state: LocalReader, connect: Callable[[], socket.socket]) -> None:
        from raftkv.objects.local_client import LocalClient

        self.process = os.getpid()
        self.name, self._url, self.state, self.connect = name, url, state, connect
        self.client = LocalClient(url, state)
        self.client.connect_by(lambda address, timeout_s: connect())
        self._clients_lock = threading.Lock()
        self._async_clients: dict[asyncio.AbstractEventLoop, AsyncClient[bytes]] = {}
        """One client per event loop. The dict is replaced, never mutated, so readers need no lock."""
        self._failure: BaseException | None = None
        self._stopped = False
        self._closed = False

    def async_client(self) -> AsyncClient[bytes]:
        """Return the client for the running event loop, creating it if necessary."""
        from raftkv.objects.local_client import AsyncLocalClient

        loop = asyncio.get_running_loop()
        client = self._async_clients.get(loop)
        if client is None:
            client = AsyncLocalClient(self._url, self.state)
            client.connect_by(self.connect)
            with self._clients_lock:
                others = {one: of_one for one, of_one in self._async_clients.items() if not one.is_closed()}
                self._async_clients = {**others, loop: client}
        return client

    def _end_clients(self) -> None:
        """Close the clients, which fails their waiting calls."""
        reason, failed = self._end_reason(), not self._was_closed
        self.state.end()
        self.client.close(reason, failed=failed)
        for loop, client in self._async_clients.items():
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(partial(client.close, reason, failed=failed))

    def _main(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._server.serve(self._listening.set))
            self._failure = self._server.failure
        except BaseException as error:  # reported by start() or by the next use of the node
            self._failure = error
        finally:
            self._stopped = True
            self._end_clients()
            self._listening.set()

    @property
    def failed(self) -> bool:
        """Whether the node stopped because its disk or state is untrustworthy.

        Its files then stay open, because closing them might write bad data.
        """
        return self._server.failure is not None

    def check(self) -> None:
        """Raise if the node cannot be used. See `Node.client`."""
        if self.process != os.getpid():
            raise InvalidRequest(
                f"the node {self.name} runs in the parent of this forked process; start a node after the fork, or "
                "use raftkv.connect(node.url) here"
            )
        if self._stopped:
            raise Unavailable(self._end_reason()) from self._failure

    @property
    def _was_closed(self) -> bool:
        """Whether the node is stopping or has stopped at the program's request."""
        return self._closed and self._failure is None

    def _end_reason(self) -> str:
        """Return why the node is no longer running."""
        if self._was_closed:
            return f"the node {self.name} is not running: it was closed"
        again = "; restart the program" if self.failed else ""
        failure = _with_argument_names(self._failure) if isinstance(self._failure, InvalidSettings) else self._failure
        return f"the node {self.name} has stopped: {failure or 'it was removed from its cluster'}{again}"

    def wait_until_it_listens(self, timeout_s: float) -> None:
        """Wait until the other nodes can reach this one. See `Node.start` for errors."""
        if not self._listening.wait(timeout_s):
            where = "it is still opening its data directory, which needs the other members if the log is damaged"
            if self._join is not None:
                where = f"no node answered at the join address {self._join}"
            raise Unavailable(f"the node {self.name} did not start within {timeout_s:g} s: {where}")
        if self._failure is not None:
            raise self._start_error()

    def wait_until_it_serves(self, timeout_s: float) -> None:
        """Wait until a linearizable read succeeds. See `Node.start` for errors."""
        end_s = time.monotonic() + timeout_s
        reason = "there was no time"
        while (left_s := end_s - time.monotonic()) > 0:
            if not self._thread.is_alive() or self._failure is not None:
                raise self._start_error()
            try:
                self.client.within(min(left_s, _PROBE_SECONDS)).exists(b"")
            except RaftkvError as error:
                reason = str(error)
            else:
                if not self._server.old_copy_alarm and (self.state.is_committed_member or not self._ephemeral):
                    return
                reason = "it is not a voter yet"
            self._thread.join(_PAUSE_SECONDS)  # a closed client fails immediately, so do not spin
        if alarm := self._server.old_copy_alarm:
            advice = re.sub(r"--trust-copy (\S+)", r'trust_copy="\1"', alarm)
            raise Unavailable(f"the node {self.name} does not serve after {timeout_s:g} s: {advice}")
        raise Unavailable(
            f"the node {self.name} found no majority of its cluster within {timeout_s:g} s; start the others, all of "
            f"them if the cluster is new, or raise the timeout ({reason})"
        )

    def _start_error(self) -> BaseException:
        """Return the exception that explains why the node did not start."""
        error = self._failure
        if isinstance(error, OSError):
            refusal = InvalidSettings(f"the node {self.name} cannot start: {error}")
            refusal.__cause__ = error
            return refusal
        if isinstance(error, InvalidSettings):
            return _with_argument_names(error)
        return error or Unavailable(self._end_reason())

    def end(self) -> None:
        """Stop the node. See `Node.close`."""
        self._closed = True
        self._unpaused.set()  # a paused node could not stop
        self._end_clients()
        with suppress(RuntimeError):  # the loop is closed, so the node has already stopped
            self._loop.call_soon_threadsafe(self._server.stop)
        self._thread.join(_STOP_SECONDS)
        if self._thread.is_alive():
            raise StorageError(f"the node {self.name} did not stop within {_STOP_SECONDS:g} s: its disk hangs")
        _running.discard(self)

    # Fault injection for raftkv.testing.

    @property
    def paused(self) -> bool:
        """Whether the node's event loop is paused."""
        return not self._unpaused.is_set()

    def pause(self) -> None:
        """Block the node's event loop until `resume` or `end`. Return once it is blocked."""
        held = threading.Event()

        def hold() -> None:
            held.set()
            self._unpaused.wait()

        self._unpaused.clear()
        self._loop.call_soon_threadsafe(hold)
        held.wait(_STOP_SECONDS)

    def resume(self) -> None:
        """Resume the event loop."""
        self._unpaused.set()

    def crash(self) -> None:
        """Stop all activity as if the process had been killed. `end` must still be called."""
        self._server.crash()

    def release_in_child(self, placeholder: socket.socket) -> None:
        """In a forked child, release the node's descriptors. See `_release_in_child`.

        Closing RocksDB here would wait for threads that exist only in the parent. This object therefore gets a leaked
        reference, so that it is never finalised.
        """
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))
        for descriptor in self._server.descriptors():
            os.dup2(placeholder.fileno(), descriptor, inheritable=False)


class _BorrowedRun(_Run):
    """Stands for a node that runs in another process. All reads go through the connection."""

    def __init__(self, name: str, url: str, connect: Callable[[], socket.socket]) -> None:
        from raftkv.server.local_reads import LocalReader

        self._open_clients(name, url, LocalReader(lambda: None, {}), connect)

    @property
    def failed(self) -> bool:
        return False

    def wait_until_it_serves(self, timeout_s: float) -> None:
        self.client.within(timeout_s).exists(b"")

    def end(self) -> None:
        self._closed = True
        self._end_clients()


_borrowed: Final[dict[str, Callable[[], socket.socket]]] = {}


def borrow_nodes(names: Sequence[str], connect: Callable[[str], socket.socket]) -> None:
    """From now on, starting a node with one of `names` opens nothing, and its clients get their sockets from `connect`.

    A worker's child calls this before it imports the application, whose nodes already run in the supervisor.
    """
    _borrowed.update({name: partial(connect, name) for name in names})


def running_nodes() -> list[str]:
    """Return the names of the nodes that run in this process."""
    return [run.name for run in tuple(_running)]


def connect_to_node(name: str) -> socket.socket:
    """Return a client connection to the node `name` of this process. Raises `OSError` if it accepts none."""
    for run in tuple(_running):
        if run.name == name:
            return run.connect()
    raise ConnectionRefusedError(f"the node {name} is not running")


def _with_argument_names(error: InvalidSettings) -> InvalidSettings:
    """Return `error` with command-line flags in its message replaced by the names of `Node`'s arguments."""
    text = re.sub(
        r"--secret-file FILE|--([a-z-]+)( HOST:PORT)?",
        lambda found: (found[1] or "secret").replace("-", "_"),
        str(error),
    )
    return type(error)(text)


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


_running: set[_Run] = set()


def _end_all() -> None:
    for run in tuple(_running):
        if run.process == os.getpid():
            with suppress(StorageError):  # one hung disk must not block the other nodes or the exit
                run.end()


def _release_in_child() -> None:
    """In a forked child, replace the descriptors of the parent's nodes with an unconnected socket.

    This releases their ports, connections and directory locks in the child without affecting the parent.
    """
    if not _running:
        return
    # without a spare socket, they stay open until this process exits
    with suppress(OSError), socket.socket() as placeholder:
        for run in _running:
            run.release_in_child(placeholder)
    # RocksDB's exit handler would also wait for the parent's threads. Handlers run in reverse order, so registering
    # _exit now skips it.
    with suppress(AttributeError):  # without on_exit, the child crashes at exit, after its work is done
        c_library = ctypes.CDLL(None)
        c_library.on_exit(c_library._exit, None)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_in_child)
