"""`Stopping`: whether a stopping node closes a client's connection, serves it a little longer, or refuses its requests.

Programs written for Redis reconnect after a closed connection, but many exit on an error reply. However, most then
resend their whole pipeline, even the part that was answered. So the node finishes a pipeline, and closes after it.

::

    the request                                             the node
    ------------------------------------------------------  ----------------------------------------------------
    comes from raftkv's own client, or follows a refusal    refuses it
    would be resent without its WATCH or MULTI              refuses it
    is a blocking command, sent alone, that finds nothing   closes the connection
    begins a pipeline, or is sent alone                     closes the connection, without executing any of it
    arrived before the stop, or may continue a pipeline     serves it until `FINISH_MS`, and refuses it after that

Local commands, such as PING and PUBLISH, are never refused, and close no connection by themselves. An idle
connection is closed without waiting for a request, so that its pool replaces it before the next use. A client counts as
raftkv's own once it has sent a `RAFTKV.*` command, as those do right after `HELLO`.

Invariants:

- A connection is closed here only after every request that took effect has been answered.
- After a refusal, no read or write of that connection is served.

Heuristics:

- The protocol does not mark the end of a pipeline. A request counts as the rest of one if earlier requests are
  unanswered, or if it follows 4,000 bytes that were sent together and did not end with `EXEC`. ioredis resends only
  unanswered commands, so it is disconnected as soon as its earlier requests are answered.
- The node does not wait for a part of a pipeline that has not begun to arrive, so the client may repeat the whole
  pipeline.
- A blocking command counts as sent alone if all earlier requests had been answered when it arrived. That can happen
  inside a pipeline, as after a long `PUBLISH`, and the client may then repeat that pipeline too.
- A worker that has just popped a job may have to record it. So the node serves new requests until that worker sends its
  next command on that connection, for at most 0.5 s. Idle connections stay open meanwhile.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import SPECS, find_spec
from raftkv.kv.replies import Failure, Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.overload.departures import ClientSocket
from raftkv.node.router.shards.requests import NATIVE

STOPPING: Final = Failure("CLUSTERDOWN", "this node is stopping; ask another node")

FINISH_MS: Final = 1_000
"""How long a stopping node serves the pipelines that it has begun."""

WRITE_BUFFER_BYTES: Final = 4_000
"""Client libraries send a pipeline in parts only if it fills their buffer, which is larger than this."""

_BLOCKING: Final = frozenset(name.encode() for name, spec in SPECS.items() if "blocking" in spec.flags)
_REPLICATED: Final = {name for name, spec in SPECS.items() if spec.kind is not Kind.CONNECTION} | {"exec", "watch"}


def _resends_only_unanswered(connection: Connection) -> bool:
    """ioredis shares one connection among all its callers, so there may never be a pause between its requests."""
    return connection.announced_library.startswith(b"ioredis")


def _would_break_transaction(connection: Connection) -> bool:
    """ioredis resends a transaction without the WATCH or MULTI that was answered. Its older releases send no name."""
    transaction = connection.transaction
    may_watch = bool(transaction.watched) or not connection.is_plain  # its WATCH may be in flight
    has_begun = may_watch or transaction.items is not None
    return has_begun and (_resends_only_unanswered(connection) or not connection.announced_library)


def _may_continue_after(connection: Connection, burst_bytes: int) -> bool:
    """Return whether the answered requests, which came in `burst_bytes` of input, may be only part of a pipeline."""
    if _resends_only_unanswered(connection) or connection.command.lower() == b"exec":
        return False
    return burst_bytes >= WRITE_BUFFER_BYTES


class Stopping:
    """The clients of a node that has begun to stop. `socket_of` returns the socket of a connection, by its id."""

    def __init__(self, connections: Iterable[Connection], socket_of: Callable[[int], ClientSocket | None]) -> None:
        self._socket_of = socket_of
        self._refused: set[Connection] = set()
        self._closing: set[Connection] = set()  # their further requests are discarded
        self._workers = list(connections)
        self._is_serving = True
        self._has_served = False

    def poll(self, elapsed_ms: int) -> None:
        """Note how long ago the node began to stop."""
        self._workers = [one for one in self._workers if elapsed_ms < FINISH_MS // 2 and self._may_hold_job(one)]
        if elapsed_ms >= FINISH_MS:
            self.stop_serving()

    def _may_hold_job(self, connection: Connection) -> bool:
        is_over = connection.closed or connection in self._refused or connection.may_be_native
        return not is_over and connection.command.lower() in _BLOCKING

    def stop_serving(self) -> None:
        """Refuse from now on whatever would have been served."""
        self._is_serving = False
        self._workers.clear()

    @property
    def awaits_workers(self) -> bool:
        """Whether a client may have popped a job, and has not asked for the next one.

        Celery records the job through another connection, and loses it if that fails. So until then, but only for half
        of `FINISH_MS`, new pipelines are served too.
        """
        return bool(self._workers)

    @property
    def is_done(self) -> bool:
        """Whether no worker is awaited, and every connection with a discarded request has been closed."""
        return not self.awaits_workers and all(connection.closed for connection in self._closing)

    @property
    def is_lingering(self) -> bool:
        """Whether the node is serving, or waiting for, requests that come after the stop."""
        return self._is_serving and (self._has_served or any(not one.in_flight for one in self._workers))

    def accepts(self, connection: Connection, requests: Sequence[Sequence[bytes]]) -> bool:
        """Return whether to take `requests`, which have just arrived. If not, their connection will be closed."""
        if connection in self._closing:
            return False
        names = {spec.name for request in requests if (spec := find_spec(request[0])) is not None}
        is_local = _REPLICATED.isdisjoint(names)
        if (connection.may_be_native and not is_local) or not NATIVE.isdisjoint(names):
            self._refused.add(connection)
        if connection in self._refused or is_local:
            return True
        asks_for_job = requests[0][0].lower() in _BLOCKING
        if self._may_be_in_pipeline(connection) or (self.awaits_workers and not asks_for_job):
            self._has_served = True
            return True
        if _would_break_transaction(connection):
            self._refused.add(connection)
            return True
        self._closing.add(connection)
        connection.leave_fast_path()
        connection.mark_dirty()
        return False

    def _may_be_in_pipeline(self, connection: Connection) -> bool:
        """The protocol does not mark the end of a pipeline. A request that has waited in the server counts too."""
        socket = self._socket_of(connection.id)
        if connection.output_full or (socket is not None and socket.input_bytes):
            return True
        if connection.in_flight:
            return not _resends_only_unanswered(connection)
        return socket is not None and _may_continue_after(connection, socket.preceding_bytes)

    def closes_idle(self, connection: Connection) -> bool:
        """Return whether `connection` is idle, and is to be closed now."""
        if self.awaits_workers or connection.closed or connection.in_flight or connection.output_full:
            return False
        if connection.subscribed or connection.pushes:  # it may be waiting for +switch-master
            return False
        if connection in self._refused or connection.may_be_native or _would_break_transaction(connection):
            return False
        socket = self._socket_of(connection.id)
        if socket is None:
            return True
        if socket.input_bytes or not socket.is_read:
            return False
        return not (self._is_serving and _may_continue_after(connection, socket.burst_bytes))

    def serves(self, connection: Connection) -> bool:
        """Return whether the connection's next reads and writes are executed."""
        if not self._is_serving or connection in self._refused or connection.output_full:
            return False
        return not (connection.may_be_native or connection.holds_reply(STOPPING))

    def delivering(self, connection: Connection, replies: list[Reply]) -> None:
        """Have the connection closed after `replies` if it is due. That may replace the last of them."""
        if len(replies) == 1 and replies[0] is STOPPING and self._has_only_waited(connection):
            replies.clear()
            connection.closing = True
        elif any(reply is STOPPING for reply in replies):
            self._refused.add(connection)
        if connection in self._closing and not connection.in_flight:
            connection.closing = True

    def _has_only_waited(self, connection: Connection) -> bool:
        """Return whether the connection's only request was a blocking command, which its client can safely resend."""
        is_alone = not connection.is_pipelining or _resends_only_unanswered(connection)
        return is_alone and not connection.in_flight and self._may_hold_job(connection)
