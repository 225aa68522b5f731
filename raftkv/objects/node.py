"""`Node`: a node of a cluster inside of a Python program, on a thread and an event loop of its own.

It is the node that `raftkv node` runs: the same data directory, the same ports, the same cluster. Only what belongs to a process is left to
the program: its signals, its standard input, its logging.

What always holds: the node ends in order before the interpreter does, also when nobody closes it. A process that is forked has no node,
and is told so.
"""

from __future__ import annotations

import _thread
import asyncio
import atexit
import concurrent.futures.thread  # noqa: F401 - what it registers is to be there first: see the last lines
import ctypes
import os
import re
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self

from raftkv.client import AsyncClient, Client
from raftkv.client.url import check_timeout
from raftkv.errors import InvalidRequest, InvalidSettings, RaftkvError, StorageError, Unavailable
from raftkv.server.settings import Address, Limits, NodeSettings, Tuning, initial_members, user_fields

if TYPE_CHECKING:
    from raftkv.server.local_reads import StateAtHand
    from raftkv.server.peer_transport import Greet

_LOOK_SECONDS: Final = 0.5
"""How long a node that starts is asked, before it is looked whether it still runs."""
_PAUSE_SECONDS: Final = 0.02
_NOWHERE: Final = Address("127.0.0.1", 0)
"""Where a node is found by clients that listens for none."""
_NOBODYS_PORT: Final = 1
_END_SECONDS: Final = 30.0
"""How long a node may take to end: it hands over, and closes its files."""


class Node:
    """A node in this process. Nothing is opened before `start`, or the ``with`` block::

        with raftkv.Node("data") as node:
            settings = raftkv.ReplicatedDict(node, "settings")

    Args:
        data_dir: where the node keeps its log and its state. No other node, here or in another process, may have it open. None: the node
            keeps nothing. It has all in memory, where the system has a place for that, and comes back without it; the other members give it
            to it again, as long as a majority of them lives (docs/embedding.md says what else that means).
        name: the node's name, unique in its cluster.
        client: where it listens for clients, ``host:port``. None: nowhere; only this program reaches what the node has.
        peer: where it listens for the other nodes.
        admin: where it listens for health checks and metrics (HTTP), if anywhere.
        advertise_client, advertise_peer: where others reach it, if not where it listens.
        cluster: the initial members and their peer addresses, the same for every node: ``{"n1": "10.0.0.1:7101", …}``. Read until the
            cluster has begun. Without it, and without `join`, the node is a cluster of its own, which others may join; if an existing
            cluster dials it at its first start, it joins that one instead.
        cluster_name: the cluster's name, the same for every node.
        join: join a running cluster: the peer address of one of its nodes. A node with data asks there when it finds no leader.
        standby: join without a vote.
        restored: the data directory was restored from a backup or a snapshot of the machine; see "Restoring a node" in docs/operations.md.
        trust_copy: the code of an old-copy alarm to override. Writes that the directory lacks may then be lost.
        secret: what the nodes prove to each other that they know; at least 16 bytes. It does not protect the client port.
        insecure: listen on addresses that other machines reach, without a secret.
        timeout: how many seconds the start may take. It waits until the cluster serves, for which a majority of its members has to run;
            when the cluster is new, all of them.
        numbers: any other setting of docs/operations.md that is a number, by its name: ``election_timeout_ms=2000``.

    Raises:
        InvalidSettings: an argument cannot be used; the message says why.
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
                f"there is no setting {min(numbers)} that is a number; docs/operations.md has them all"
            )
        if not isinstance(secret, bytes | None):
            raise InvalidSettings(
                f"secret is of the type {type(secret).__name__}; it must be bytes: a text has them by encode()"
            )
        if cluster is None and join is None:
            cluster = {name: advertise_peer or peer}
        try:
            self._settings = NodeSettings(
                name=name,
                data_dir=None if data_dir is None else Path(data_dir),
                client=Address.parse(client, what="client") if client is not None else _NOWHERE,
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
            raise _in_python(error) from None
        self._timeout_s = check_timeout(timeout)
        self._changing = threading.Lock()
        self._run: _Run | None = None
        self.greet: Greet | None = None
        """Is told of each connection to the peer port, from the next start on: for who answers others there too."""
        self.elsewhere: Sequence[Address] = ()
        """Where members may be that have moved: they are asked from the next start on, when no leader is found."""

    @property
    def name(self) -> str:
        """The node's name."""
        return self._settings.name

    @property
    def url(self) -> str:
        """What leads clients of this machine to this node, and to no other: for `raftkv.connect_async`, or another process. It leads
        nowhere if the node does not listen for clients."""
        address = self._settings.client
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(address.host, address.host)  # noqa: S104 - compared, not bound
        return f"raftkv://{Address(host, address.port or _NOBODYS_PORT)}?discover=no"

    @property
    def client(self) -> Client[bytes]:
        """The client of this node, for any number of threads. A write returns when this node has applied it, so that every read of this
        program sees it.

        Raises:
            Unavailable: the node does not run; the message says why.
            InvalidRequest: this process was forked from the one that the node runs in.
        """
        return self._live_run().client

    @property
    def async_client(self) -> AsyncClient[bytes]:
        """The same for the tasks of the event loop that runs. Raises what `client` does, and `RuntimeError` where none runs."""
        return self._live_run().async_client()

    @property
    def state(self) -> StateAtHand:
        """What this node has, for who reads without asking it. Raises what `client` does."""
        return self._live_run().state

    def _live_run(self) -> _Run:
        run = self._run
        if run is None:
            raise Unavailable(f"the node {self.name} does not run: begin with start(), or in a with block")
        run.check()
        return run

    def start(self, *, serving: bool = True) -> Self:
        """Run the node, until `close`.

        Args:
            serving: wait until it serves, for which a majority has to run. Without that it is enough that the others can reach the node.

        Returns:
            The node itself, when it serves: it has all that was acknowledged anywhere before. One that keeps nothing also votes by then, so
            that the next one may be restarted.

        Raises:
            InvalidRequest: it runs already.
            InvalidSettings: the data directory belongs to another node or holds a one-node cluster that `cluster` or `join`
                contradicts, an address is in use, or there are no real threads.
            DirectoryInUse, Corrupt, StorageError: the data directory cannot be used.
            Unavailable: there was no majority in time.
        """
        if str(_thread.start_new_thread.__module__).partition(".")[0] in ("gevent", "eventlet"):
            raise InvalidSettings(
                "gevent or eventlet has put its own threads in the place of real ones here, and a node would hold them all up for ever: "
                "run it as a process of its own, `raftkv node`, and reach it by raftkv.connect"
            )
        with self._changing:
            if self._run is not None:
                self._run.check()
                raise InvalidRequest(f"the node {self.name} has been started already")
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
        """Wait until the node serves, where `start` has not.

        Raises:
            Unavailable: it does not within `timeout` seconds, or has ended.
        """
        if self._run is None:
            raise Unavailable(f"the node {self.name} does not run")
        self._run.wait_until_it_serves(check_timeout(timeout))

    def close(self) -> None:
        """End the node in order: what is under way is answered, and if it leads, another takes over. It can be started again. To close what
        does not run is harmless.

        Raises:
            StorageError: it has not ended in time, because the disk hangs.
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
        except asyncio.CancelledError:  # the thread goes on until there is no node to wait for
            await asyncio.to_thread(self.close)
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await asyncio.to_thread(self.close)


class _Run:
    """One life of a node, from a start to an end."""

    def __init__(self, settings: NodeSettings, url: str, greet: Greet | None, elsewhere: Sequence[Address]) -> None:
        # Here, so that a program whose objects are on other machines loads no database.
        from raftkv.objects.local_client import ClientHere
        from raftkv.server.process.logging import log_to_program
        from raftkv.server.process.main import new_event_loop
        from raftkv.server.server import Node as Server

        log_to_program()
        self.process = os.getpid()
        self._name = settings.name
        self._join = settings.join
        self._keeps_nothing = settings.data_dir is None
        self._server = Server(settings, greet, elsewhere)
        self.state = self._server.state_at_hand()
        self.client = ClientHere(url, self.state)
        self.client.connect_by(lambda address, timeout_s: self._server.connect())
        self._url = url
        self._making = threading.Lock()
        self._async_clients: dict[asyncio.AbstractEventLoop, AsyncClient[bytes]] = {}
        """Of all loops that have asked for one; another dict takes its place when one more does."""
        self._loop = new_event_loop()
        self._goes_on = threading.Event()
        self._goes_on.set()
        self._listening = threading.Event()
        self._failure: BaseException | None = None
        self._over = False
        self._closed = False
        # A daemon: if its disk hangs, the interpreter does not wait for it for ever.
        self._thread = threading.Thread(target=self._live, name=f"raftkv-{settings.name}", daemon=True)
        self._thread.start()
        _running.add(self)

    def async_client(self) -> AsyncClient[bytes]:
        """That of the event loop that runs."""
        from raftkv.objects.local_client import AsyncClientHere

        loop = asyncio.get_running_loop()
        client = self._async_clients.get(loop)
        if client is None:
            client = AsyncClientHere(self._url, self.state)
            client.connect_by(self._server.connect)
            with self._making:
                others = {one: of_one for one, of_one in self._async_clients.items() if not one.is_closed()}
                self._async_clients = {**others, loop: client}
        return client

    def _end_clients(self) -> None:
        """Who waits for an answer is told that there will be none."""
        reason, failed = self._end_reason(), not self._was_closed
        self.state.end()
        self.client.close(reason, failed=failed)
        for loop, client in self._async_clients.items():
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(partial(client.close, reason, failed=failed))

    def _live(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._server.serve(self._listening.set))
            self._failure = self._server.failure
        except BaseException as error:  # told to whoever started the node, or asks it for something
            self._failure = error
        finally:
            self._over = True
            self._end_clients()
            self._listening.set()

    @property
    def failed(self) -> bool:
        """Whether the node has stopped because it could not trust its disk or its state. Then it keeps what it had open: to close that
        might write what is wrong."""
        return self._server.failure is not None

    def check(self) -> None:
        """Raise what the program has to know when it wants to use the node: see `Node.client`."""
        if self.process != os.getpid():
            raise InvalidRequest(
                f"the node {self._name} runs in the process that this one was forked from; start a node after the fork, or use "
                "raftkv.connect(node.url) here"
            )
        if self._over:
            raise Unavailable(self._end_reason()) from self._failure

    @property
    def _was_closed(self) -> bool:
        """Whether it ends, or has, because the program wanted it to."""
        return self._closed and self._failure is None

    def _end_reason(self) -> str:
        """Why the node does not run any more."""
        if self._was_closed:
            return f"the node {self._name} does not run: it was closed"
        again = "; start the program again, and the node with it" if self.failed else ""
        failure = _in_python(self._failure) if isinstance(self._failure, InvalidSettings) else self._failure
        return f"the node {self._name} has stopped: {failure or 'it was removed from its cluster'}{again}"

    def wait_until_it_listens(self, timeout_s: float) -> None:
        """Wait until others can reach the node. Raises what `Node.start` does."""
        if not self._listening.wait(timeout_s):
            where = "it still opens its data directory; where the log is damaged, it needs the other members for that"
            if self._join is not None:
                where = f"no node of a cluster to join has answered at {self._join}"
            raise Unavailable(f"the node {self._name} has not come to serve within {timeout_s:g} s: {where}")
        if self._failure is not None:
            raise self._refusal()

    def wait_until_it_serves(self, timeout_s: float) -> None:
        """Wait until a read that sees everything is answered. Raises what `Node.start` does."""
        end_s = time.monotonic() + timeout_s
        reason = "there was no time"
        while (left_s := end_s - time.monotonic()) > 0:
            if not self._thread.is_alive() or self._failure is not None:
                raise self._refusal()
            try:
                self.client.within(min(left_s, _LOOK_SECONDS)).exists(b"")
            except RaftkvError as error:
                reason = str(error)
            else:
                if not self._server.old_copy_alarm and (self.state.is_counted_on or not self._keeps_nothing):
                    return
                reason = "the others do not count on it yet"
            self._thread.join(_PAUSE_SECONDS)  # a client that is closed meanwhile refuses at once
        if alarm := self._server.old_copy_alarm:
            advice = re.sub(r"--trust-copy (\S+)", r'trust_copy="\1"', alarm)
            raise Unavailable(f"the node {self._name} does not serve after {timeout_s:g} s: {advice}")
        raise Unavailable(
            f"the node {self._name} found no majority of its cluster within {timeout_s:g} s; start the others, all of them if the cluster "
            f"is new, or give it more timeout ({reason})"
        )

    def _refusal(self) -> BaseException:
        """Why the node did not start, as the error to raise."""
        error = self._failure
        if isinstance(error, OSError):
            refusal = InvalidSettings(f"the node {self._name} cannot start: {error}")
            refusal.__cause__ = error
            return refusal
        if isinstance(error, InvalidSettings):
            return _in_python(error)
        return error or Unavailable(self._end_reason())

    def end(self) -> None:
        """See `Node.close`."""
        self._closed = True
        self._goes_on.set()  # it could not end otherwise
        self._end_clients()
        with suppress(RuntimeError):  # the loop is closed: it has ended by itself
            self._loop.call_soon_threadsafe(self._server.stop)
        self._thread.join(_END_SECONDS)
        if self._thread.is_alive():
            raise StorageError(f"the node {self._name} has not ended within {_END_SECONDS:g} s: its disk hangs")
        _running.discard(self)

    # For tests of programs.

    @property
    def held_up(self) -> bool:
        """Whether the node does nothing at present."""
        return not self._goes_on.is_set()

    def hold_up(self) -> None:
        """Have the node do nothing until `go_on`, or until it is to end. Returns when it has stopped."""
        held = threading.Event()

        def hold() -> None:
            held.set()
            self._goes_on.wait()

        self._goes_on.clear()
        self._loop.call_soon_threadsafe(hold)
        held.wait(_END_SECONDS)

    def go_on(self) -> None:
        """Have it go on."""
        self._goes_on.set()

    def crash(self) -> None:
        """Have the node do nothing any more, as if its process had been killed; `end` ends it."""
        self._server.crash()

    def leave_to_parent(self, nowhere: socket.socket) -> None:
        """See `_leave_to_parent`. The database must not be closed here, for it would wait for threads that only the parent has. So what
        holds it is given a reference that nobody gives back, and outlives the interpreter."""
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))
        for descriptor in self._server.descriptors():
            os.dup2(nowhere.fileno(), descriptor, inheritable=False)


def _in_python(error: InvalidSettings) -> InvalidSettings:
    """`error`, which may tell what to say on a command line, with the names that arguments have here."""
    text = re.sub(
        r"--secret-file FILE|--([a-z-]+)( HOST:PORT)?",
        lambda found: (found[1] or "secret").replace("-", "_"),
        str(error),
    )
    return type(error)(text)


def _address(text: str | None, what: str) -> Address | None:
    return None if text is None else Address.parse(text, what=what)


def _numbers(owner: type, given: dict[str, int]) -> dict[str, Any]:
    """Take from `given` what belongs to `owner`, with the bounds that hold on the command line.

    Raises:
        InvalidSettings: a number is out of them.
    """
    taken = {}
    for field in user_fields(owner):
        if field.name in given:
            value, least, most = given.pop(field.name), field.about.least, field.about.most
            if (
                not isinstance(value, int)
                or (least is not None and value < least)
                or (most is not None and value > most)
            ):
                raise InvalidSettings(f"{field.name} is {value!r}; it is a whole number from {least} to {most}")
            taken[field.name] = value
    return taken


_running: set[_Run] = set()


def _end_all() -> None:
    for run in tuple(_running):
        if run.process == os.getpid():
            with suppress(StorageError):  # its disk hangs, which keeps neither the others nor the interpreter
                run.end()


def _leave_to_parent() -> None:
    """In a process that was forked: have a socket without a connection in the place of each descriptor by which the parent's node holds its
    ports, connections and directory. That gives them up here alone."""
    if not _running:
        return
    with suppress(OSError), socket.socket() as nowhere:  # if there can be none, they stay open until this process ends
        for run in _running:
            run.leave_to_parent(nowhere)
    # When the interpreter has ended, RocksDB's library would wait for its threads too. What was registered last is called first.
    with suppress(
        AttributeError
    ):  # where the C library has no `on_exit`, the process ends in a crash, after all that it had to do
        c_library = ctypes.CDLL(None)
        c_library.on_exit(c_library._exit, None)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_to_parent)

# The interpreter first calls what `threading` has registered, the newest first. One of these ends all thread pools, which a node needs to
# end in order: it is registered when `concurrent.futures.thread` is imported, so that is imported above. What `atexit` has registered comes
# too late for it.
getattr(threading, "_register_atexit", atexit.register)(_end_all)
