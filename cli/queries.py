"""Sends administrative commands to the nodes of ``--server``, and reads the cluster status from them."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import Final

import msgspec

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.replies import Answer
from raftkv.client.url import Settings
from raftkv.codec.status import ClusterStatus
from raftkv.errors import RaftkvError, ReplyError, Unavailable
from raftkv_cli.config.server_option import SERVER_HINT, at_node, client_settings, in_resolution_order, status_hint
from raftkv_cli.polling import POLL_SECONDS

MAX_CAUGHT_UP_LAG: Final = 1_000
"""A node that lags by more entries than this is not considered caught up."""
LEADER_TIMEOUT_S: Final = 2.0
"""How long to try the leader's address when another node's status would do."""


def open_connection(settings: Settings, address: str, *, timeout_s: float) -> DirectConnection:
    """Connect to the node at `address`, with the TLS settings and the credentials in `settings`.

    Raises:
        ReplyError: The node refused the credentials.
        Unreachable: The node was not reachable.
    """
    with ExitStack() as stack:
        connection = stack.enter_context(DirectConnection(address, timeout_s=timeout_s, tls=settings.tls))
        if settings.password is not None:
            connection.call("AUTH", settings.username, settings.password)
        stack.pop_all()
    return connection


def answers(servers: str, *arguments: str, timeout_s: float = 10.0) -> Iterator[Answer]:
    """Send a command to each of `servers` (``host:port,…`` or a URL) in turn, and yield the successful replies.

    A node is contacted only when the next reply is requested. Errors are raised only if no node has replied yet.

    Raises:
        ReplyError: A node replied with an error. After CLUSTERDOWN the remaining nodes are tried first.
        InvalidSettings: `servers` is malformed.
        Unreachable: No node was reachable; the message gives the reason for each.
    """
    failures = []
    refusal: ReplyError | None = None
    answered = False
    settings = client_settings(servers)
    for address in in_resolution_order(settings.addresses):
        try:
            with open_connection(settings, str(address), timeout_s=timeout_s) as connection:
                answer = connection.call(*arguments)
        except ReplyError as error:
            if answered:
                continue
            if "unknown command" in str(error).lower():
                raise ReplyError(f"the server at {address} is not a raftkv node: {error}") from error
            if error.code != "CLUSTERDOWN":
                raise
            refusal = refusal or error
        except Unreachable as error:
            failures.append(error)
        else:
            answered = True
            yield answer
    if refusal is not None and not answered:
        raise refusal
    if not answered:
        hint = "" if all(failure.is_tls_failure for failure in failures) else f"; {SERVER_HINT}"
        raise Unreachable(f"no node answers ({'; '.join(map(str, failures))}){hint}")


def ask(servers: str, *arguments: str, timeout_s: float = 10.0) -> Answer:
    """Return the first reply from `answers`, and raise the same errors."""
    return next(answers(servers, *arguments, timeout_s=timeout_s))


def cluster_status(servers: str, *, timeout_s: float = 10.0) -> ClusterStatus:
    """Return the status from the first of `servers` that knows a leader, or else from the first that replies.

    A node that knows a leader is preferred so that a partitioned node is not taken to speak for the cluster.

    Raises:
        ReplyError: The server replied with an error, or is not a raftkv node.
        InvalidSettings: `servers` is malformed.
        Unreachable: No node was reachable.
    """
    replies = answers(servers, "RAFTKV.STATUS", timeout_s=timeout_s)
    first = _decode_status(next(replies))
    for answer in replies if first.leader is None else ():
        with suppress(ReplyError):  # the first status is still usable
            status = _decode_status(answer)
            if status.leader is not None:
                return status
    return first


def leader_status(servers: str) -> ClusterStatus:
    """Return the status as reported by the leader itself.

    A node may name a leader whose address it does not know yet, or one that has just handed over. It is then asked
    again for a short while.

    Raises:
        Unavailable: The cluster has no leader, or it was not found.
        ReplyError, InvalidSettings, Unreachable: As for `cluster_status`.
    """
    deadline = time.monotonic() + LEADER_TIMEOUT_S
    while (status := cluster_status(servers)).leader is not None:
        address = status.node(status.leader).client
        if address is not None:
            from_leader = cluster_status(at_node(servers, address))
            if from_leader.leader == status.leader:
                return from_leader
        if time.monotonic() >= deadline:
            raise Unavailable(
                f"the leader {status.leader} is not connected to the node that was asked; {status_hint()}"
            )
        time.sleep(POLL_SECONDS)
    raise Unavailable(f"the cluster has no leader at present; {status_hint()}")


def best_status(servers: str, *, timeout_s: float = 10.0) -> tuple[ClusterStatus, str]:
    """Return the leader's own status and its address if it answers, or else `cluster_status` and `servers`.

    Only the leader knows for certain which voters count. Raises the errors of `cluster_status`.
    """
    status = cluster_status(servers, timeout_s=timeout_s)
    address = status.leader and status.node(status.leader).client
    if address and not (status.report is not None and status.report.name == status.leader):
        with suppress(RaftkvError):
            from_leader = cluster_status(at_node(servers, address), timeout_s=min(timeout_s, LEADER_TIMEOUT_S))
            if (from_leader.leader, from_leader.term) == (status.leader, status.term):
                return from_leader, at_node(servers, address)
    return status, servers


def _decode_status(answer: Answer) -> ClusterStatus:
    try:
        status = msgspec.json.decode(answer if isinstance(answer, bytes) else b"", type=ClusterStatus)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ReplyError(f"the node's reply is not a status: {error}") from error
    if any(node.name == status.leader for node in status.nodes):
        return status
    # A leader that has been removed keeps leading until its successor takes over, but is no longer listed.
    return msgspec.structs.replace(status, leader=None)
